package background

import (
	"fmt"
	"regexp"
	"slices"
	"sync"
	"testing"

	"github.com/karstlog/karst/internal/failing"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

var cases = map[failing.Kind][]func(*testCluster){
	failing.GroupCoordinator: {groupsDoNotLoad},
	failing.ShareCoordinator: {shareStateDoesNotLoad},
	failing.TxnCoordinator:   {markerIsNotWritten},
	failing.TxnMarkers:       {markerIsNotWritten},
	failing.SchemaRegistry:   {schemasDoNotLoad},
	failing.GroupWrites:      {commitIsTooLarge},
	failing.DeadLetters:      {deadLetterIsNotWritten},
	failing.Reads:            {segmentCannotBeOpened},
	failing.Replication:      {followerCannotWrite},
	failing.ReplicaMoves:     {newReplicaCannotWrite, logCannotChangeDirectory},
	failing.Syncs:            {syncFails},
	failing.Checkpoints:      {checkpointIsNotWritten},
	failing.Compaction:       {compactionFails},
	failing.Retention:        {segmentIsNotDeleted, segmentIsNotUnlinked},
	failing.Scrubber:         {scrubberCannotRead},
	failing.Uploads:          {uploadFails},
	failing.ArchiveReads:     {archiveCannotBeRead},
	failing.Backups:          {backupFails, requestedBackupFails},
	failing.StoreHeartbeat:   {bucketIsLocked},
	failing.ArchiveGC:        {garbageCollectionFails},
	failing.Mirrors:          {sourceIsDown, sourceCannotRead},
	failing.History:          {historyIsNotWritten},
	failing.AuditLog:         {auditLogCannotBeWritten},
	failing.Certificates:     {renewalIsRejected},
	failing.KeyReload:        {keySetIsBroken, gossipKeyIsBroken},
	failing.InitialSetup:     {initialTopicHasTooFewBrokers},

	failing.RegistrySpace: {registryFillsUp},
	failing.Notifications: {receiverIsDown},
}

// testedElsewhere has the parts that cannot be made to fail here.
var testedElsewhere = map[failing.Kind]string{
	failing.LostRecords: "package advice loses the records, and follows the fix",
	failing.Memory:      "TestMemoryOverTheLimitIsReported needs a process of its own",
	failing.TxnIDs:      "TestIdleTransactionalIDsAreEvicted needs a process of its own",
	failing.Producers:   "TestExactlyOnceDuringEviction waits until producers are idle",
	failing.Controller:  "package cluster gives the controller a command that the metadata log refuses",
}

func TestEveryTaskKindHasATestCase(t *testing.T) {
	for _, part := range failing.Kinds() {
		if len(cases[part]) == 0 && testedElsewhere[part] == "" {
			t.Errorf("no test makes %s fail", part)
		}
	}
}

// The cases mostly wait for a grace period, so they all run at once, whatever -parallel says.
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
	var selected []failing.Kind
	selector := regexp.MustCompile(`karst_background_\w+\{part(=~|=|!~)"([^"]+)"\}`)
	for _, m := range selector.FindAllStringSubmatch(rules, -1) {
		matches := regexp.MustCompile("^(" + m[2] + ")$")
		parts := slices.DeleteFunc(failing.Kinds(), func(p failing.Kind) bool {
			return matches.MatchString(string(p)) == (m[1] == "!~")
		})
		if len(parts) == 0 {
			t.Errorf("%s selects no part", m[0])
		}
		selected = append(selected, parts...)
	}
	for _, part := range failing.Kinds() {
		if !slices.Contains(selected, part) {
			t.Errorf("no alert for %s", part)
		}
	}
}
