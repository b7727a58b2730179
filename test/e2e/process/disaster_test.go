package process

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest/s3test"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// Three brokers run transfers and copying groups, are killed in turn, and make backups meanwhile.
// Then all their disks are lost. `make interop` runs this on a real S3 server.
func TestRestoreAfterAllDisksAreLost(t *testing.T) {
	testkit.SlowParallel(t)
	s3 := s3test.StartSeaweedFSOrFake(t)
	old := startBank(t, s3, 3, true)
	old.setUp()
	load := startTransfers(old)
	var backups []bankBackup
	for _, victim := range []func() *proc.Broker{old.controller, old.other} {
		backups = append(backups, load.backUp(func() {}))
		backups = append(backups, load.backUp(victim().Kill))
		old.Start()
	}
	backups = append(backups, load.backUp(func() {}), load.backUp(func() {}))
	for _, b := range old.Brokers {
		b.Kill()
		e2ekit.NoError(t, os.RemoveAll(b.Data))
	}
	load.stop()

	next := startBank(t, s3, 3, true)
	next.takeOverUnderKills()
	next.verify(backups[len(backups)-1])
	next.kctl("backup", "create")
	next.kctl("backup", "verify", "--deep")
	for _, b := range next.Brokers {
		b.Kill()
	}

	drill := startBank(t, s3, 1, false)
	for _, p := range backups[:len(backups)-1] {
		drill.kctl("backup", "restore", "--from", s3.BrokerSettings()["karst.store"], "--point", p.name)
		drill.verify(p)
		admin := kadm.NewClient(drill.client("root"))
		deleted, err := admin.DeleteTopics(e2ekit.Within(t), bankTopics...)
		e2ekit.NoError(t, errors.Join(err, deleted.Error()))
		_, err = admin.AlterUserSCRAMs(e2ekit.Within(t), []kadm.DeleteSCRAM{{User: "ann", Mechanism: kadm.ScramSha512}}, nil)
		e2ekit.NoError(t, err)
		_, err = admin.DeleteACLs(e2ekit.Within(t), kadm.NewACLs().Topics("debits").Allow("User:ann").AllowHosts().
			Operations(kadm.OpAny).ResourcePatternType(kadm.ACLPatternAny))
		e2ekit.NoError(t, err)
	}
}

// bank is a cluster that requires authentication.
type bank struct {
	*proc.Cluster
	t  *testing.T
	s3 *s3test.Server
}

// startBank starts an empty cluster. Unless it owns the object store, it is configured only with
// the store's server.
func startBank(t *testing.T, s3 *s3test.Server, n int, owns bool) bank {
	settings := append(slices.Clone(scramAndACLs), "offsets.topic.num.partitions=2", "group.initial.rebalance.delay.ms=0",
		"karst.backup.interval.ms=0", "karst.store.piece.bytes=2048", "karst.store.block.bytes=512",
		"remote.log.manager.task.interval.ms=100", "log.retention.check.interval.ms=200", "log.cleaner.backoff.ms=100",
		fmt.Sprint("karst.backup=", owns))
	for name, value := range s3.BrokerSettings() {
		if owns || name != "karst.store" {
			settings = append(settings, name+"="+value)
		}
	}
	b := bank{t: t, s3: s3, Cluster: proc.NewClusterOf(t, n, func(int) proc.Options {
		return proc.Options{Settings: settings, Env: []string{"KARST_ADMIN_USER=root", "KARST_ADMIN_PASSWORD=root-secret"}}
	})}
	b.Start()
	cl := b.client("root")
	defer cl.Close()
	testkit.Eventually(t, "root logs in, and all brokers are there", func() bool {
		brokers, err := kadm.NewClient(cl).ListBrokers(e2ekit.Within(t))
		return err == nil && len(brokers) == n
	})
	return b
}

func (b bank) options(user string, opts ...kgo.Opt) []kgo.Opt {
	return append([]kgo.Opt{
		kgo.SeedBrokers(b.BootstrapServers()...), e2ekit.SCRAMCredentials(user), kgo.RequestRetries(3000), kgo.UnknownTopicRetries(-1),
		kgo.RetryTimeout(time.Minute), kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }),
		kgo.MetadataMinAge(50 * time.Millisecond), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0),
		kgo.FetchMaxWait(50 * time.Millisecond), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
	}, opts...)
}

func (b bank) client(user string, opts ...kgo.Opt) *kgo.Client {
	return e2ekit.Client(b.t, "", b.options(user, opts...)...)
}

func (b bank) command(args ...string) *exec.Cmd {
	cmd := exec.CommandContext(b.t.Context(), proc.Binary(b.t), args...)
	cmd.Env = append(cmd.Environ(), "KCTL_BOOTSTRAP_SERVER="+strings.Join(b.BootstrapServers(), ","), "KCTL_TIMEOUT=60s",
		"KCTL_SECURITY_PROTOCOL=SASL_PLAINTEXT", "KCTL_SASL_MECHANISM=SCRAM-SHA-512", "KCTL_SASL_USERNAME=root",
		"KCTL_SASL_PASSWORD=root-secret")
	return cmd
}

func (b bank) kctl(args ...string) {
	b.t.Helper()
	if out, err := b.command(args...).CombinedOutput(); err != nil {
		b.t.Fatalf("kctl %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// awaitArchiveStatus returns the controller once ok accepts its archive status.
func (b bank) awaitArchiveStatus(what string, ok func(kctlmsg.ArchiveStatus) bool) (controller *proc.Broker) {
	b.t.Helper()
	cl := b.client("root", kgo.MaxVersions(nil), kgo.SoftwareNameAndVersion("kctl", "1"), kgo.RequestRetries(0))
	defer cl.Close()
	testkit.Eventually(b.t, what, func() bool {
		for _, seed := range cl.SeedBrokers() {
			a, err := kctlmsg.DescribeArchive.Call(e2ekit.Within(b.t), seed, kctlmsg.DescribeArchiveRequest{})
			if err == nil && a.Backups != nil && ok(a) {
				controller = b.Broker(int(a.Broker))
			}
		}
		return controller != nil
	})
	return controller
}

func (b bank) controller() *proc.Broker {
	return b.awaitArchiveStatus("there is a controller", func(kctlmsg.ArchiveStatus) bool { return true })
}

func (b bank) other() *proc.Broker {
	return b.Brokers[(slices.Index(b.Brokers, b.controller())+1)%len(b.Brokers)]
}

// bankTopics has a tiered topic, a compacted one, and one of copies for each transaction protocol.
var bankTopics = []string{"debits", "credits", "copies-1", "copies-2"}

const bankPartitions = 3

func (b bank) setUp() {
	b.awaitArchiveStatus("the store is claimed", func(a kctlmsg.ArchiveStatus) bool { return a.HaltReason == "" })
	admin := kadm.NewClient(b.client("root"))
	for topic, settings := range map[string]map[string]*string{
		"debits":   {"remote.storage.enable": new("true"), "local.retention.ms": new("300")},
		"credits":  {"cleanup.policy": new("compact"), "segment.ms": new("500"), "min.cleanable.dirty.ratio": new("0.01")},
		"copies-1": {}, "copies-2": {},
	} {
		settings["min.insync.replicas"] = new("2")
		_, err := admin.CreateTopic(e2ekit.Within(b.t), bankPartitions, 3, settings, topic)
		e2ekit.NoError(b.t, err)
	}
	users, err := admin.AlterUserSCRAMs(e2ekit.Within(b.t), nil,
		[]kadm.UpsertSCRAM{{User: "ann", Password: "ann-secret", Mechanism: kadm.ScramSha512, Iterations: 4096}})
	e2ekit.NoError(b.t, errors.Join(err, users.Error()))
	_, err = admin.CreateACLs(e2ekit.Within(b.t), kadm.NewACLs().Topics("debits").Allow("User:ann").Operations(kadm.OpRead).
		ResourcePatternType(kadm.ACLPatternLiteral))
	e2ekit.NoError(b.t, err)
}

// bankBackup is a complete backup, with the transfers that were committed before it was requested.
type bankBackup struct {
	name string
	has  []string
}

// backUp makes a complete backup after some more transfers, and calls meanwhile during it.
func (l *transfers) backUp(meanwhile func()) bankBackup {
	l.t.Helper()
	p := bankBackup{has: l.progress()}
	var done sync.WaitGroup
	defer done.Wait()
	done.Go(meanwhile)
	testkit.Eventually(l.t, "a backup is complete", func() bool { // the kill may leave a partial one
		out, err := l.command("backup", "create", "-o", "json").Output()
		var backups []struct{ Name, State string }
		if err != nil || json.Unmarshal(out, &backups) != nil {
			l.t.Logf("kctl backup create: %v\n%s", err, out)
			return false
		}
		p.name = backups[0].Name
		return backups[0].State == "complete"
	})
	return p
}

// takeOverUnderKills kills kctl, the controller and another broker while data objects are being
// read.
func (b bank) takeOverUnderKills() {
	b.t.Helper()
	turns := make(chan struct{})
	release := sync.OnceFunc(func() { close(turns) })
	defer release()
	b.s3.SetFaultFunc(func(r objstoretest.Request) (f objstoretest.Fault) {
		if r.Op == objstore.OpGet && strings.HasSuffix(r.Name, ".piece") {
			f.Hold = turns
		}
		return f
	})
	copySome := func() {
		for range 6 {
			select {
			case turns <- struct{}{}:
			case <-e2ekit.Within(b.t).Done():
				b.t.Fatal("the restore reads no piece")
			}
		}
	}
	args := []string{"backup", "restore", "--take-over", "--owner-is-gone", "--yes"}
	first := b.command(args...)
	e2ekit.NoError(b.t, first.Start())
	// Planning the restore can read data objects too. A kill during that phase would leave nothing
	// to resume.
	b.awaitArchiveStatus("the restore has started", func(a kctlmsg.ArchiveStatus) bool {
		if a.Restore.Unfinished() {
			return true
		}
		select {
		case turns <- struct{}{}:
		default:
		}
		return false
	})
	copySome()
	_, _ = first.Process.Kill(), first.Wait() // with any status
	for _, victim := range []func() *proc.Broker{b.controller, b.other} {
		victim().Kill()
		b.Start()
		copySome()
	}
	again := b.command(args...)
	printedText := &text{}
	again.Stdout, again.Stderr = printedText, printedText
	e2ekit.NoError(b.t, again.Start())
	testkit.Eventually(b.t, "kctl has found the restore", func() bool { return printedText.has("was already started") })
	release()
	if err := again.Wait(); err != nil || !printedText.has("done") {
		b.t.Fatalf("kctl %s: %v\n%s", strings.Join(args, " "), err, printedText.mu.String())
	}
}

// verify resumes the applications as users would, and checks all records.
func (b bank) verify(p bankBackup) {
	b.t.Helper()
	ctx := e2ekit.Within(b.t)
	for n := range bankPartitions { // each partition of debits gets one
		cl := b.client("root", transactional(ctx, "transfers", txnProtocols[n%2])...)
		e2ekit.NoError(b.t, transfer(ctx, cl, fmt.Sprint("after-", n), 1+n, true))
		cl.Close()
		p.has = append(slices.Clip(p.has), fmt.Sprint("after-", n))
	}
	debits, credits := b.amounts("ann", "debits"), b.amounts("root", "credits")
	sum := 0
	for id, amount := range debits {
		sum += amount
		if credits[id] != -amount || strings.HasPrefix(id, "aborted") {
			b.t.Errorf("%s: transfer %s has the debit %d and the credit %d", p.name, id, amount, credits[id])
		}
	}
	for _, amount := range credits {
		sum += amount
	}
	if missing := slices.DeleteFunc(p.has, func(id string) bool { return debits[id] != 0 }); sum != 0 || len(missing) > 0 {
		b.t.Errorf("%s: the sum is %d, and the transfers %v are missing", p.name, sum, missing)
	}
	var copiers sync.WaitGroup
	for _, protocol := range txnProtocols {
		copiers.Go(func() { b.copyAll(ctx, protocol) })
	}
	copiers.Wait()
	for _, protocol := range txnProtocols {
		if copies := b.amounts("root", fmt.Sprint("copies-", protocol)); fmt.Sprint(copies) != fmt.Sprint(debits) {
			b.t.Errorf("%s: protocol %d has copied\n%v\nof\n%v", p.name, protocol, copies, debits)
		}
	}
	ann := b.client("ann", kgo.DisableIdempotentWrite())
	defer ann.Close()
	err := ann.ProduceSync(ctx, &kgo.Record{Topic: "debits"}).FirstErr()
	if !errors.Is(err, kerr.TopicAuthorizationFailed) {
		b.t.Errorf("%s: a write by a user who may only read: %v", p.name, err)
	}
	b.t.Logf("%s has %d transfers", p.name, len(debits))
}

// amounts reads a topic to its end, and fails if a transfer is there twice.
func (b bank) amounts(user, topic string) map[string]int {
	b.t.Helper()
	cl := b.client(user, kgo.ConsumeTopics(topic), kgo.KeepControlRecords())
	defer cl.Close()
	ctx, amounts := e2ekit.Within(b.t), map[string]int{}
	for left := b.ends(ctx, cl, topic); len(left) > 0; {
		cl.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			if r.Offset+1 >= left[r.Partition] {
				delete(left, r.Partition)
			}
			if _, twice := amounts[string(r.Key)]; twice {
				b.t.Errorf("%s has the transfer %s twice", topic, r.Key)
			}
			if !r.Attrs.IsControl() {
				amounts[string(r.Key)] = amountOf(r)
			}
		})
		if ctx.Err() != nil {
			b.t.Fatalf("%s is not read up to %v", topic, left)
		}
	}
	return amounts
}

// ends leaves out the empty partitions.
func (b bank) ends(ctx context.Context, cl *kgo.Client, topic string) map[int32]int64 {
	ends := map[int32]int64{}
	for ctx.Err() == nil {
		if listed, err := kadm.NewClient(cl).ListEndOffsets(ctx, topic); err == nil && listed.Error() == nil {
			listed.Each(func(o kadm.ListedOffset) {
				if o.Offset > 0 {
					ends[o.Partition] = o.Offset
				}
			})
			return ends
		}
	}
	b.t.Errorf("%s has no ends", topic)
	return nil
}
