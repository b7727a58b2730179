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
	taskhealth.KindGroupCoordinator: {groupsDoNotLoad},
	taskhealth.KindShareCoordinator: {shareStateDoesNotLoad},
	taskhealth.KindTxnCoordinator:   {markerIsNotWritten},
	taskhealth.KindTxnMarkers:       {markerIsNotWritten},
	taskhealth.KindSchemaRegistry:   {schemasDoNotLoad},
	taskhealth.KindGroupWrites:      {commitIsTooLarge},
	taskhealth.KindDeadLetters:      {deadLetterIsNotWritten},
	taskhealth.KindReads:            {segmentCannotBeOpened},
	taskhealth.KindReplication:      {followerCannotWrite},
	taskhealth.KindReplicaMoves:     {newReplicaCannotWrite, logCannotChangeDirectory},
	taskhealth.KindSyncs:            {syncFails},
	taskhealth.KindCheckpoints:      {checkpointIsNotWritten},
	taskhealth.KindCompaction:       {compactionFails},
	taskhealth.KindRetention:        {segmentIsNotDeleted, segmentIsNotUnlinked},
	taskhealth.KindScrubber:         {scrubberCannotRead},
	taskhealth.KindUploads:          {uploadFails},
	taskhealth.KindArchiveReads:     {archiveCannotBeRead},
	taskhealth.KindBackups:          {backupFails, requestedBackupFails},
	taskhealth.KindStoreHeartbeat:   {bucketIsLocked},
	taskhealth.KindArchiveGC:        {garbageCollectionFails},
	taskhealth.KindMirrors:          {sourceIsDown, sourceCannotRead},
	taskhealth.KindEventHistory:     {historyIsNotWritten},
	taskhealth.KindAuditLog:         {auditLogCannotBeWritten},
	taskhealth.KindCertificates:     {renewalIsRejected},
	taskhealth.KindKeyReload:        {keySetIsBroken, gossipKeyIsBroken},
	taskhealth.KindInitialSetup:     {initialTopicHasTooFewBrokers},

	taskhealth.KindRegistrySpace: {registryFillsUp},
	taskhealth.KindNotifications: {receiverIsDown},
}

// testedElsewhere lists the kinds of task that cannot be made to fail here.
var testedElsewhere = map[taskhealth.Kind]string{
	taskhealth.KindLostRecords:      "package advice loses the records, and follows the fix",
	taskhealth.KindMemory:           "TestMemoryOverTheLimitIsReported needs a process of its own",
	taskhealth.KindTxnIDEviction:    "TestIdleTransactionalIDsAreEvicted needs a process of its own",
	taskhealth.KindProducerEviction: "TestExactlyOnceDuringEviction waits until producers are idle",
	taskhealth.KindController:       "package cluster gives the controller a command that the metadata log refuses",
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
