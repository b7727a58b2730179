package taskfailures

import (
	"fmt"
	"regexp"
	"slices"
	"sync"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/test/internal/proc"
)

var cases = map[taskhealth.Kind][]func(*testCluster){
	taskhealth.GroupCoordinator: {groupsDoNotLoad},
	taskhealth.ShareCoordinator: {shareStateDoesNotLoad},
	taskhealth.TxnCoordinator:   {markerIsNotWritten},
	taskhealth.TxnMarkers:       {markerIsNotWritten},
	taskhealth.SchemaRegistry:   {schemasDoNotLoad},
	taskhealth.GroupWrites:      {commitIsTooLarge},
	taskhealth.DeadLetters:      {deadLetterIsNotWritten},
	taskhealth.Reads:            {segmentCannotBeOpened},
	taskhealth.Replication:      {followerCannotWrite},
	taskhealth.ReplicaMoves:     {newReplicaCannotWrite, logCannotChangeDirectory},
	taskhealth.Syncs:            {syncFails},
	taskhealth.Checkpoints:      {checkpointIsNotWritten},
	taskhealth.Compaction:       {compactionFails},
	taskhealth.Retention:        {segmentIsNotDeleted, segmentIsNotUnlinked},
	taskhealth.Scrubber:         {scrubberCannotRead},
	taskhealth.Uploads:          {uploadFails},
	taskhealth.ArchiveReads:     {archiveCannotBeRead},
	taskhealth.Backups:          {backupFails, requestedBackupFails},
	taskhealth.StoreHeartbeat:   {bucketIsLocked},
	taskhealth.ArchiveGC:        {garbageCollectionFails},
	taskhealth.Mirrors:          {sourceIsDown, sourceCannotRead},
	taskhealth.History:          {historyIsNotWritten},
	taskhealth.AuditLog:         {auditLogCannotBeWritten},
	taskhealth.Certificates:     {renewalIsRejected},
	taskhealth.KeyReload:        {keySetIsBroken, gossipKeyIsBroken},
	taskhealth.InitialSetup:     {initialTopicHasTooFewBrokers},

	taskhealth.RegistrySpace: {registryFillsUp},
	taskhealth.Notifications: {receiverIsDown},
}

// testedElsewhere lists the kinds of task that cannot be made to fail here.
var testedElsewhere = map[taskhealth.Kind]string{
	taskhealth.LostRecords: "package advice loses the records, and follows the fix",
	taskhealth.Memory:      "TestMemoryOverTheLimitIsReported needs a process of its own",
	taskhealth.TxnIDs:      "TestIdleTransactionalIDsAreEvicted needs a process of its own",
	taskhealth.Producers:   "TestExactlyOnceDuringEviction waits until producers are idle",
	taskhealth.Controller:  "package cluster gives the controller a command that the metadata log refuses",
}

func TestEveryTaskKindHasATestCase(t *testing.T) {
	for _, part := range taskhealth.Kinds() {
		if len(cases[part]) == 0 && testedElsewhere[part] == "" {
			t.Errorf("no test makes %s fail", part)
		}
	}
}

// The cases mostly wait for a grace period, so they all run concurrently, regardless of -parallel.
func TestFailureIsReportedUntilItsCauseIsGone(t *testing.T) {
	testkit.SlowParallel(t)
	var all sync.WaitGroup
	for part, tests := range cases {
		for i, test := range tests {
			all.Go(func() {
				t.Run(fmt.Sprint(part, "-", i+1), func(t *testing.T) { test(&testCluster{T: t, part: part}) })
			})
		}
	}
	all.Wait()
}

func TestEveryTaskKindHasAnAlert(t *testing.T) {
	rules := proc.NewCluster(t, 1).MustKctl("metrics", "rules")
	var selected []taskhealth.Kind
	selector := regexp.MustCompile(`karst_background_\w+\{part(=~|=|!~)"([^"]+)"\}`)
	for _, m := range selector.FindAllStringSubmatch(rules, -1) {
		matches := regexp.MustCompile("^(" + m[2] + ")$")
		parts := slices.DeleteFunc(taskhealth.Kinds(), func(p taskhealth.Kind) bool {
			return matches.MatchString(string(p)) == (m[1] == "!~")
		})
		if len(parts) == 0 {
			t.Errorf("%s selects no part", m[0])
		}
		selected = append(selected, parts...)
	}
	for _, part := range taskhealth.Kinds() {
		if !slices.Contains(selected, part) {
			t.Errorf("no alert for %s", part)
		}
	}
}
