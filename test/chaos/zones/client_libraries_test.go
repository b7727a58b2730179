//go:build zones && linux

package zones

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/jvm"
)

var libraries = []struct {
	row      string
	command  func(*testing.T) *exec.Cmd
	settings string
}{
	{"librdkafka, defaults", librdkafka, ""},
	{
		"librdkafka, shortened", librdkafka, "request.timeout.ms=3000 socket.timeout.ms=4000 " +
			"socket.connection.setup.timeout.ms=2000 topic.metadata.refresh.interval.ms=3000",
	},
	{"Java, defaults", java, ""},
	{"Java, shortened", java, "request.timeout.ms=3000 socket.connection.setup.timeout.ms=2000"},
}

func librdkafka(*testing.T) *exec.Cmd { return exec.Command(os.Getenv("PYTHON"), "testdata/writer.py") }

func java(t *testing.T) *exec.Cmd {
	return jvm.Command(t, "KAFKA_JARS", quickJIT, "testdata/Writer.java")
}

// TestClientsStallDuringZoneFaults measures the producers of client libraries next to the test's
// own load, whose stall reflects only the cluster.
func TestClientsStallDuringZoneFaults(t *testing.T) {
	needsJars(t)
	for _, c := range []struct {
		name, column string
		fault        fault
		target       time.Duration // for all producers, if the old leader can still respond to them
	}{
		{"zone-silent", "a zone drops all packets", silenceZone, 0},
		{"zone-cut", "a zone is cut off", cutZone, zoneTarget},
		{"port-dropped", "a cluster port drops packets", dropPort, linkTarget},
	} {
		for _, side := range bothSides {
			t.Run(c.name+"/"+side, func(t *testing.T) {
				t.Parallel()
				s := startKarst(t, layout{size: 3})
				all := s.startLibraries()
				c.fault(s, s.victim(side))
				began := time.Now()
				until(began.Add(2*maxWait), func() bool { return all.progressedSince(began.Add(linkTarget)) })
				publish(t, cell{clientTable, "the test's client", c.column, side}, s.load.of(writes).longestStall(began).measurement())
				for _, l := range libraries {
					longest := all.of(l.row).longestStall(began)
					missed := c.target > 0 && longest.length > c.target
					publish(t, cell{clientTable, l.row, c.column, side}, marked(longest.measurement(), missed))
					s.expect(!missed, "a stall of %s", longest)
				}
				s.expectRecovery(cutProbation, linkTarget)
				s.readBack()
			})
		}
	}
}

// jvmStartup lets one test at a time start Java, which saturates a small machine for some seconds.
var jvmStartup sync.Mutex

// startLibraries returns a timeline for each library and partition.
func (s *zonedCluster) startLibraries() (all timelines) {
	jvmStartup.Lock()
	defer jvmStartup.Unlock()
	const topic = "libraries"
	s.create(topic, s.size, 3)
	for _, l := range libraries {
		var own timelines
		for i := range s.size {
			own = append(own, &timeline{kind: l.row, index: i})
		}
		cmd := l.command(s.t)
		cmd.Args = append(cmd.Args, topic, strconv.Itoa(s.size), "bootstrap.servers="+strings.Join(s.seeds(), ","))
		cmd.Args = append(cmd.Args, strings.Fields(l.settings)...)
		s.trackProgram(cmd, own)
		all = append(all, own...)
	}
	testkit.Eventually(s.t, "the libraries write", func() bool { return all.progressedSince(time.Time{}) })
	return all
}

// trackProgram runs a program that prints the index of a timeline for each success.
func (s *zonedCluster) trackProgram(cmd *exec.Cmd, into timelines) {
	log, err := os.Create(filepath.Join(s.t.ArtifactDir(), into[0].kind+".log"))
	must(s.t, err)
	defer func() { _ = log.Close() }()
	cmd.Stderr = log
	out, err := cmd.StdoutPipe()
	must(s.t, err)
	must(s.t, cmd.Start())
	var reading sync.WaitGroup
	reading.Go(func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			if i, err := strconv.Atoi(lines.Text()); err == nil {
				into[i].succeed(time.Now(), 0)
			}
		}
	})
	s.t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have ended
		reading.Wait()
		_ = cmd.Wait() // by the kill
	})
}
