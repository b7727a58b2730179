package doctorfixes

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
)

// withOwnRetention is an OffsetCommit request of the last version that has a retention field.
type withOwnRetention struct{ *kmsg.OffsetCommitRequest }

func (withOwnRetention) MaxVersion() int16 { return 4 }

func TestExpiringOffsetsAreKept(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1)
	s.kctl("topic create -p 2 -- -t")
	s.write("-t", "a b c")
	s.kctl("group reset --topic=-t:0 --to start --allow-new-topics --yes -- -g")
	resp, err := s.client().Broker(1).Request(t.Context(), withOwnRetention{&kmsg.OffsetCommitRequest{
		Group: "-g", Generation: -1, RetentionTimeMillis: 3_600_000,
		Topics: []kmsg.OffsetCommitRequestTopic{
			{Topic: "-t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 2}}},
		},
	}})
	s.must(err)
	s.must(kerr.ErrorForCode(resp.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode))

	s.requireText(s.ApplyDoctorFix("offsets-expiring").Evidence, "with 1 record not yet consumed")
	s.requireText(s.kctl("consume --group=-g -s start -n 1 -- -t"), "c")
	s.awaitNoFindings()
}

// Only broker 1 has the correct settings. It is neither a partition leader nor the controller.
func TestBrokersWithMissingSettingsDeleteNoBackup(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 3, "karst.store=file://"+t.TempDir(), "karst.backup=true", "karst.backup.interval.ms=0",
		"karst.store.sweep.interval.ms=200", "karst.store.upload.interval.ms=50", "remote.log.manager.task.interval.ms=50")
	for _, id := range []int{2, 3} {
		s.restart(id, "karst.backup=false", "karst.backup.retention.ms=1", "log.retention.ms=1")
		s.AwaitHealth()
	}
	s.restart(1)
	s.AwaitHealth()
	s.kctl("topic create plain --assignments 0:3,1,2")
	s.kctl("topic create tiered --assignments 0:3,1,2 -c remote.storage.enable=true -c local.retention.ms=1")
	s.write("plain", "a b")
	s.write("tiered", "a b")
	for range 3 {
		s.await("backup create", "")
	}
	s.await("backup restore --topic plain --as again --yes", "")
	s.awaitRecords("again", "a b")
	s.awaitRecords("tiered", "a b")
	if list := s.kctl("backup list -o jsonl"); strings.Count(list, "\n") < 3 {
		t.Errorf("of three backups, these are left:\n%s", list)
	}
}
