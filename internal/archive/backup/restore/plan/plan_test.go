package plan

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage/producer"
)

var ordersID = uuid.UUID{7}

func apply(t *testing.T, im *metadata.Image, cs ...metadata.Command) *metadata.Image {
	t.Helper()
	for _, c := range cs {
		var err error
		if im, _, err = im.Apply(im.Index()+1, c); err != nil {
			t.Fatalf("%T: %v", c, err)
		}
	}
	return im
}

func emptyCluster(t *testing.T) *metadata.Image {
	return apply(t, metadata.EmptyImage(), metadata.SetClusterID{ID: uuid.UUID{1}},
		metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: uuid.UUID{9}}})
}

func nameOf(generation uint32, index uint64) metadata.ObjectName {
	return metadata.ObjectName{Generation: generation, Index: index}
}

// backupWith returns a backup made at 1,000 ms, with the offsets [start, end) of the topic "orders"
// in leader epoch 3.
func backupWith(t *testing.T, start, end int64, configs map[string]string) *archive.Backup {
	im := apply(t, emptyCluster(t), metadata.CreateTopic{
		ID: ordersID, Name: "orders", Partitions: [][]metadata.BrokerID{{1, 2, 3}}, Configs: configs, LeaderEpoch: 3,
	})
	head := archive.BackupHeader{Name: nameOf(1, 5), TimeMillis: 1000}
	return &archive.Backup{BackupHeader: head, Image: im, Ranges: []archive.BackupRange{{
		Topic: ordersID, Start: start, End: end,
		Pointer: metadata.ArchivePointer{Catalog: nameOf(1, 4), Start: start, End: end, LastEpoch: 3, Bytes: 100},
	}}}
}

// restored returns a new cluster after the first command of a restore at 61,000 ms.
func restored(t *testing.T, in Input) (*metadata.Image, Plan) {
	t.Helper()
	in.View, in.NowMillis, in.HasStore = controller.View{Image: emptyCluster(t), Self: 1, StaticConfig: in.View.StaticConfig}, 61_000, true
	in.NewRandomInputs = func() controller.TopicRandomness { return controller.TopicRandomness{ID: uuid.UUID{8}} }
	if in.Newest == nil {
		in.Newest = in.Source.NewestBackup().Image
	}
	p, err := Make(in)
	if err != nil {
		t.Fatal(err)
	}
	sent, err := metadata.DecodeCommands(metadata.EncodeCommands([]metadata.Command{p.Begin}))
	if err != nil {
		t.Fatal(err)
	}
	return apply(t, in.View.Image, sent...), p
}

// Nothing restored is deleted during the restore, or expires because of the backup's age.
func TestRestoredRecordsDoNotExpireImmediately(t *testing.T) {
	most := strconv.FormatInt(math.MaxInt64, 10)
	for _, c := range []struct{ own, brokers, want string }{
		{"5", "-1", "60005"},
		{"-1", "5", "-1"},
		{"", "-1", "-1"},
		{"", "7", "60007"},
		{"", "604800000", "604860000"},
		{strconv.FormatInt(math.MaxInt64-1, 10), "5", most},
	} {
		own := map[string]string{}
		if c.own != "" {
			own[retentionMs] = c.own
		}
		backup := backupWith(t, 0, 10, own)
		backup.Defaults = map[string]string{retentionMs: c.brokers, "cleanup.policy": "compact,delete"}
		im, _ := restored(t, Input{Source: SourceBackups{Base: backup}, Request: kctlmsg.RestoreRequest{Topic: "orders"}})
		got := im.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: "orders"})
		if l := (config.Layers{Topic: got}); !l.TopicValueEquals(retentionMs, c.want) ||
			!l.TopicValueEquals("cleanup.policy", "compact,delete") {
			t.Errorf("retention.ms of the topic %q and of its brokers %q: restored with %v", c.own, c.brokers, got)
		}
		if topic, _ := im.Topic("orders"); !topic.Partitions[0].Ingest.HoldRetention || topic.ID == ordersID {
			t.Errorf("retention may run during the restore, or the id is the old one: %+v", topic)
		}
	}
}

// A takeover shares no leader epoch and no generation with the lost cluster.
func TestTakeoverUsesNewLeaderEpochsAndGeneration(t *testing.T) {
	backup := backupWith(t, 0, 10, map[string]string{"remote.storage.enable": "true"})
	newest := apply(t, emptyCluster(t), metadata.CreateTopic{
		ID: ordersID, Name: "orders", Partitions: [][]metadata.BrokerID{{1}}, LeaderEpoch: 50_000_000,
	})
	im, p := restored(t, Input{
		Source: SourceBackups{Base: backup}, Request: kctlmsg.RestoreRequest{TakeOver: true}, Newest: newest,
		OwnerGeneration: 4,
	})
	topic, _ := im.TopicByID(ordersID)
	if epoch := topic.Partitions[0].LeaderEpoch; epoch < 50_010_000 || len(topic.Partitions[0].Replicas) != 1 {
		t.Errorf("the partition is %+v", topic.Partitions[0])
	}
	archives := metadata.ArchivesOf(im)
	if archives.Ownership() != (metadata.StoreOwnership{State: metadata.OwnershipPending, Generation: 5}) ||
		archives.Pointer(ordersID, 0).End != 10 || p.Topics[0].CopyBytes != 0 || p.Topics[0].Bytes != 100 {
		t.Errorf("claim %+v, pointer %+v, plan %+v", archives.Ownership(), archives.Pointer(ordersID, 0), p.Topics)
	}
}

func TestChoices(t *testing.T) {
	heads := []archive.BackupHeader{
		{Name: nameOf(1, 1), TimeMillis: 10},
		{Name: nameOf(1, 2), TimeMillis: 20},
		{Name: nameOf(1, 3), TimeMillis: 30, Partial: true},
		{Name: nameOf(2, 4), TimeMillis: 40},
		{Name: nameOf(2, 5), TimeMillis: 50, Partial: true},
	}
	for _, c := range []struct {
		q    kctlmsg.RestoreRequest
		want string // the indexes of each choice's backups, or a part of the error
	}{
		{kctlmsg.RestoreRequest{}, "4+0 2+0 1+0 "},
		{kctlmsg.RestoreRequest{Partial: true, AtMs: 39}, "3+0 2+0 1+0 "},
		{kctlmsg.RestoreRequest{AtMs: 20}, "2+0 1+0 "},
		{kctlmsg.RestoreRequest{AtMs: 9}, "no backup at or before"},
		{kctlmsg.RestoreRequest{AtMs: 9, Exact: true}, "0+1 "},
		{kctlmsg.RestoreRequest{AtMs: 19, Exact: true}, "1+2 "},
		{kctlmsg.RestoreRequest{AtMs: 25, Exact: true}, "requires a backup that follows"},
		{kctlmsg.RestoreRequest{AtMs: 45, Exact: true, Partial: true}, "4+5 3+0 2+3 1+2 "},
		{kctlmsg.RestoreRequest{Backup: archive.FormatObjectName(nameOf(1, 3))}, "add --partial"},
	} {
		choices, err := BackupChoices(heads, c.q, nil)
		got := ""
		for _, choice := range choices {
			got += fmt.Sprintf("%d+%d ", choice.Base.Index, choice.Next.Index)
		}
		if got != c.want && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%+v: %q, %v; want %q", c.q, got, err, c.want)
		}
	}
}

func TestExactRestoreContinuesFromTheEarlierBackup(t *testing.T) {
	for _, c := range []struct {
		nextStartOffset, wantEnd int64
	}{{0, 30}, {10, 30}, {11, 10}} { // the last case would leave a gap in the offsets
		p := SourceBackups{backupWith(t, 5, 10, nil), backupWith(t, c.nextStartOffset, 30, nil), 500}.RangesOf(ordersID, 0)
		if p.Base.Start != 5 || p.Base.End != 10 || p.Base.UntilMillis != math.MaxInt64 ||
			p.Next.Start != 10 || p.Next.End != c.wantEnd || p.Next.UntilMillis != 500 {
			t.Errorf("the next point begins at %d: %+v", c.nextStartOffset, p)
		}
	}
}

func outcomes(t *testing.T, markers []batch.Batch) (text string) {
	for _, b := range markers {
		kind, _, err := batch.ParseControl(b)
		if err != nil {
			t.Fatal(err)
		}
		text += fmt.Sprintf("%d:%v ", b.ProducerID(), kind == batch.ControlCommit)
	}
	return text
}

// A restore commits the transactions that the backup shows as decided to commit, and aborts all
// other open ones, including their offsets.
func TestOnlyDecidedTransactionsAreCommitted(t *testing.T) {
	backup := backupWith(t, 0, 10, nil)
	var open []producer.Info
	for id, outcome := range []string{"ongoing", "commit", "abort", "commit, and the next one after the cut"} {
		backup.Image = apply(t, backup.Image, metadata.InitTxn{ID: outcome, ProducerID: int64(id), TimeoutMillis: 1})
		x, _ := backup.Image.Txn(outcome)
		backup.Image = apply(t, backup.Image,
			metadata.AddToTxn{ID: outcome, Revision: x.Revision, Partitions: []metadata.TxnPartition{{Topic: ordersID}}})
		x, _ = backup.Image.Txn(outcome)
		if outcome != "ongoing" {
			backup.Image = apply(t, backup.Image,
				metadata.PrepareTxn{ID: outcome, Revision: x.Revision, Commit: outcome != "abort"})
		}
		open = append(open, producer.Info{ID: int64(id), TxnFirst: 7 + int64(id)})
	}
	s := SourceBackups{Base: backup}
	if got := outcomes(t, s.CommitMarkers(s.RangesOf(ordersID, 0), open, 0)); got != "1:true " {
		t.Errorf("the markers are %s", got)
	}
}

func hasNote(p Plan, words string) bool {
	return slices.ContainsFunc(p.Begin.Restore.Notes, func(n metadata.RestoreNote) bool {
		return strings.Contains(n.Text, words)
	})
}

// A restore warns when it skips newer records or an older topic with the same name, and uses a
// backup without topics only on request.
func TestSkippedNewerPartialBackupsAreReported(t *testing.T) {
	backup := backupWith(t, 0, 10, nil)
	heads := []archive.BackupHeader{
		backup.BackupHeader,
		{Name: nameOf(1, 6), TimeMillis: 2000, Partial: true},
		{Name: nameOf(1, 7), TimeMillis: 3000, Partial: true},
		{Name: nameOf(1, 8), TimeMillis: 4000},
	}
	for _, c := range []struct {
		heads int
		at    int64
		want  string
	}{{1, 0, ""}, {3, 0, "03.000Z"}, {4, 0, ""}, {4, 2500, "02.000Z"}, {4, 1500, ""}} {
		q := kctlmsg.RestoreRequest{AtMs: c.at}
		_, p := restored(t, Input{Source: SourceBackups{Base: backup}, Headers: heads[:c.heads], Request: q})
		if hasNote(p, c.want+", was skipped because it is partial") != (c.want != "") {
			t.Errorf("%+v: %v", c, p.Notes)
		}
	}
	if err := TopicNotFoundError(heads, kctlmsg.RestoreRequest{Topic: "young"}); !strings.Contains(err.Error(), "--partial") {
		t.Errorf("a topic that only partial backups may have: %v", err)
	}
}

func TestRestoreWithoutTakeoverFlagWarns(t *testing.T) {
	for q, want := range map[kctlmsg.RestoreRequest]bool{
		{}: true, {TakeOver: true}: false, {From: "file:///other"}: false, {Topic: "orders"}: false,
	} {
		_, p := restored(t, Input{Source: SourceBackups{Base: backupWith(t, 0, 10, nil)}, Request: q})
		if hasNote(p, "Without --take-over") != want {
			t.Errorf("%+v: %v", q, p.Notes)
		}
	}
}

func TestEmptiedClusterIsRestoredOnlyOnRequest(t *testing.T) {
	heads := []archive.BackupHeader{
		{Name: nameOf(1, 1), TimeMillis: 10},
		{Name: nameOf(1, 2), TimeMillis: 20, Topics: 3},
		{Name: nameOf(1, 3), TimeMillis: 30},
		{Name: nameOf(1, 4), TimeMillis: 40},
	}
	_, err := BackupChoices(heads, kctlmsg.RestoreRequest{}, nil)
	if !strings.Contains(fmt.Sprint(err), archive.FormatObjectName(heads[1].Name)) {
		t.Errorf("got %v", err)
	}
	for _, q := range []kctlmsg.RestoreRequest{{Topic: "t"}, {AtMs: 40}, {Backup: archive.FormatObjectName(heads[3].Name)}} {
		if choices, err := BackupChoices(heads, q, nil); err != nil || choices[0].Base != heads[3].Name {
			t.Errorf("%+v: %v, %v", q, choices, err)
		}
	}
}

func TestRestoredClusterKeepsItsJSONKeyEncoding(t *testing.T) {
	founded := apply(t, emptyCluster(t), metadata.SetInitialLevels())
	for from, want := range map[*metadata.Image]bool{founded: true, emptyCluster(t): false} {
		restored := controller.View{Image: apply(t, founded, clusterSettings(from, founded, true)...)}.ConfigLayers()
		if got := restored.BrokerBool("karst.json.confluent"); got != want {
			t.Errorf("karst.json.confluent is %v, and was %v", got, want)
		}
	}
}

func TestRestoredShareGroupKeepsItsBackoffAndDelaySettings(t *testing.T) {
	waits := metadata.SetConfigs{
		Resource: metadata.Resource{Type: metadata.ResourceGroup, Name: "workers"},
		Set:      map[string]string{config.ShareRetryBackoffKey: "1", config.ShareMaxRetryBackoffKey: "2", config.ShareDeliveryDelayKey: "3"},
	}
	here := emptyCluster(t)
	restored := apply(t, here, clusterSettings(apply(t, here, waits), here, true)...)
	if got := restored.Configs(waits.Resource); !maps.Equal(got, waits.Set) {
		t.Errorf("the group has %v", got)
	}
}
