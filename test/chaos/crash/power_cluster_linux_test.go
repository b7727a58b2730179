package crash

import (
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/karstlog/karst/test/internal/blockdev"
	"github.com/karstlog/karst/test/internal/proc"
)

// testCluster is a cluster whose machines can lose power, and its clients.
type testCluster struct {
	*proc.Cluster
	t        *testing.T
	random   *rand.Rand
	devices  *blockdev.Server
	machines []*machine
	load     *load
}

// machine is a broker with its own disk.
type machine struct {
	*proc.Broker
	id   int32
	disk *blockdev.Disk
}

func (m *machine) logJournal() string      { return filepath.Join(m.LogDir(), "karst.journal-*") }
func (m *machine) segments() string        { return filepath.Join(m.LogDir(), "*", "*.log") }
func (m *machine) metadataJournal() string { return filepath.Join(m.Data, "raft", "raft.journal") }
func (m *machine) metadataLog() string     { return filepath.Join(m.Data, "raft", "raft.db") }
func (m *machine) filler() string          { return filepath.Join(m.disk.Dir, "filler") }

// fillDisk takes all the free space.
func (m *machine) fillDisk() error {
	f, err := os.OpenFile(m.filler(), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	size, err := f.Seek(0, io.SeekEnd)
	for step := int64(64 << 20); step >= 4096 && err == nil; {
		if err = syscall.Fallocate(int(f.Fd()), 0, size, step); err == nil {
			size += step
		} else if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EINTR) {
			step, err = step/2, nil
		}
	}
	return errors.Join(err, f.Close())
}

// newCluster prepares brokers without starting them. No setting affects what they sync.
func newCluster(t *testing.T, brokers int, seed uint64) *testCluster {
	s := &testCluster{t: t, random: rand.New(rand.NewPCG(seed, uint64(brokers))), devices: blockdev.Start(t)}
	s.Cluster = proc.NewClusterOf(t, brokers, func(id int) proc.Options {
		m := &machine{id: int32(id), disk: s.devices.AddDisk(1 << 30)}
		s.machines = append(s.machines, m)
		return proc.Options{Data: filepath.Join(m.disk.Dir, "data"), Settings: slices.Concat([]string{
			"log.segment.bytes=1048576", "log.cleaner.backoff.ms=100", "offsets.topic.num.partitions=2",
		}, strings.Fields(*settings))}
	})
	for i, m := range s.machines {
		m.Broker = s.Brokers[i]
	}
	t.Cleanup(s.devices.CancelPowerLossAndUnblockIO) // if the test has failed, the brokers could otherwise not exit
	s.ExpectNoLoss()
	return s
}

// open starts the brokers for the first time, and creates the topics.
func (s *testCluster) open() {
	s.Start()
	s.AwaitHealth()
	s.load = newLoad(s.t, s.BootstrapServers(), s.random.Uint64())
}

func (s *testCluster) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func disksOf(machines []*machine) (disks []*blockdev.Disk) {
	for _, m := range machines {
		disks = append(disks, m.disk)
	}
	return disks
}

// cutPower cuts the power of machines, unless a trigger already has, and boots them without
// starting their brokers. It tears the unsynced data in some extents of the first machine's disk.
func (s *testCluster) cutPower(tear []blockdev.Extent, machines ...*machine) blockdev.TornSectors {
	s.t.Helper()
	s.devices.LosePower(disksOf(machines)...)
	for _, m := range machines {
		m.Signal(syscall.SIGKILL)
	}
	s.load.interrupt()
	var corruption blockdev.TornSectors
	for i, m := range machines {
		m.disk.UnblockIO()
		m.Kill()
		loss := blockdev.SectorLossOptions{Seed: s.random.Uint64(), Keep: []float64{0, 0.1, 0.5, 0.9, 1}[s.random.IntN(5)]}
		if i == 0 {
			loss.Tear = tear
			corruption = m.disk.RestorePower(loss)
		} else {
			m.disk.RestorePower(loss)
		}
		s.must(os.RemoveAll(m.filler())) // Reboot needs space
		m.Reboot()
	}
	return corruption
}

// launch starts the brokers that are not running, and does not wait for them.
func (s *testCluster) launch() {
	for _, m := range s.machines {
		if !m.Running() {
			m.StartWithoutWaiting()
		}
	}
}

// recoverAndVerify starts the brokers that are not running, and checks that nothing was lost. The
// test ends if something was, because every later check would repeat that.
func (s *testCluster) recoverAndVerify() {
	s.t.Helper()
	s.launch()
	for _, m := range s.machines {
		m.Await("serve clients", m.ReportedReady)
	}
	s.AwaitHealth()
	s.load.verify()
	s.verifyNoAlarm()
	if s.t.Failed() {
		s.t.FailNow()
	}
}

// verifyNoAlarm checks that no broker has mistaken a power loss for data loss or corruption.
func (s *testCluster) verifyNoAlarm() {
	s.t.Helper()
	const findings = "records-lost,log-damaged,log-unopened,dir-offline,replicas-differ,replica-ahead,stray-logs"
	if out := s.MustKctl("doctor", "--only", findings, "-o", "jsonl"); out != "" {
		s.t.Errorf("doctor reports:\n%s", out)
	}
	for _, m := range s.machines {
		for line := range strings.Lines(m.Log()) {
			if strings.Contains(line, "corrupt") || strings.Contains(line, "damaged") {
				s.t.Errorf("broker %d logs: %s", m.id, line)
			}
		}
	}
}
