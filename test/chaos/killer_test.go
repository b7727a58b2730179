package chaos

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"runtime/pprof"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/test/internal/proc"
)

// startTxnCluster starts three brokers with a topic. They abort timed-out transactions promptly.
func startTxnCluster(t *testing.T, partitions int32, settings ...string) (*proc.Cluster, *load) {
	t.Helper()
	c := newCluster(t, append(settings, "transaction.abort.timed.out.transaction.cleanup.interval.ms=500")...)
	c.Start()
	c.AwaitHealth()
	l := newLoad(t, c.BootstrapServers(), partitions)
	l.createTopic(3)
	c.AwaitHealth()
	t.Cleanup(func() {
		if t.Failed() {
			saveDiagnostics(t, c)
		}
	})
	return c, l
}

// worker is a client that runs transactions until ctx ends.
type worker interface{ run(ctx context.Context) }

// runWithKills runs four workers while brokers are killed. It returns their history, including the
// committed records at the end.
func runWithKills(t *testing.T, partitions int32, start func(l *load, i int, seed uint64) worker) (check.History, *killer) {
	t.Helper()
	c, l := startTxnCluster(t, partitions)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var workers sync.WaitGroup
	seed := scheduleSeed(t)
	for i := range 4 {
		w := start(l, i, seed)
		workers.Go(func() { w.run(ctx) })
	}
	a := newKiller(t, c, l, seed)
	a.killInRounds()
	runWithoutFaults()
	stop()
	workers.Wait()
	return l.HistoryWithFinalLogs(), a
}

// killer kills brokers and restarts them.
type killer struct {
	t       *testing.T
	cluster *proc.Cluster
	load    *load
	random  *rand.Rand
	kills   int // the number of kills so far
}

func newKiller(t *testing.T, c *proc.Cluster, l *load, seed uint64) *killer {
	return &killer{t: t, cluster: c, load: l, random: rand.New(rand.NewPCG(seed, 99))}
}

// killInRounds kills, in each round, the transaction coordinator, then a random broker, and then
// all brokers together.
func (a *killer) killInRounds() {
	for range *rounds {
		a.kill(a.coordinator)
		a.kill(a.one)
		a.kill(a.all)
	}
}

// kill waits a moment, kills the brokers that victims returns, restarts them, and waits until the
// cluster is healthy.
func (a *killer) kill(victims func() []*proc.Broker) {
	runWithoutFaults()
	brokers := victims()
	for _, b := range brokers {
		b.Kill()
	}
	if len(brokers) == 1 {
		runWithoutFaults() // the other brokers run without it
	}
	for _, b := range brokers {
		b.StartWithoutWaiting()
	}
	a.cluster.AwaitHealth()
	a.kills++
}

func (a *killer) all() []*proc.Broker { return a.cluster.Brokers }

func (a *killer) one() []*proc.Broker {
	return []*proc.Broker{a.cluster.Broker(1 + a.random.IntN(len(a.cluster.Brokers)))}
}

// coordinator waits until there is a transaction coordinator, and returns it.
func (a *killer) coordinator() []*proc.Broker {
	a.t.Helper()
	cl := a.load.Client()
	defer cl.Close()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(a.t.Context(), 2*time.Second)
		x, ok := kadm.NewClient(cl).FindTxnCoordinators(ctx, "x")["x"]
		cancel()
		if ok && x.Err == nil && x.NodeID > 0 {
			return []*proc.Broker{a.cluster.Broker(int(x.NodeID))}
		}
	}
	a.t.Fatal("nobody coordinates transactions")
	return nil
}

// saveDiagnostics saves the cluster's status, its metrics and the goroutine stacks of brokers and
// clients, for debugging a failure. `go test -artifacts` keeps them with the logs.
func saveDiagnostics(t testing.TB, c *proc.Cluster) {
	dir := filepath.Join(t.ArtifactDir(), fmt.Sprint("at-", time.Now().UnixMilli()))
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Error(err)
		return
	}
	save := func(name string, write func(io.Writer) error) {
		f, err := os.Create(filepath.Join(dir, name))
		if err == nil {
			err = write(f)
			_ = f.Close()
		}
		if err != nil {
			t.Log(err)
		}
	}
	save("cluster", func(w io.Writer) error {
		for _, args := range [][]string{
			{"cluster", "status"},
			{"partition", "list"},
			{"group", "describe", copyGroup},
			{"txn", "list"},
			{"txn", "find-hanging"},
			{"txn", "producers", topic},
			{"txn", "producers", "__consumer_offsets"},
		} {
			out, output, _ := c.Kctl(args...)
			if _, err := fmt.Fprintf(w, "kctl %v:\n%s%s\n", args, out, output); err != nil {
				return err
			}
		}
		return nil
	})
	for i, b := range c.Brokers {
		for _, page := range []string{"/debug/pprof/goroutine?debug=2", "/metrics"} {
			save(fmt.Sprint("broker-", i+1, filepath.Base(page)), func(w io.Writer) error {
				r, err := http.Get("http://" + b.HTTP + page)
				if err != nil {
					return err
				}
				defer r.Body.Close()
				_, err = io.Copy(w, r.Body)
				return err
			})
		}
	}
	save("clients", func(w io.Writer) error { return pprof.Lookup("goroutine").WriteTo(w, 2) })
}

// clientLog returns an artifact file for the clients' logs.
func clientLog(t *testing.T) io.Writer {
	t.Helper()
	f, err := os.Create(filepath.Join(t.ArtifactDir(), "clients.log"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return f
}
