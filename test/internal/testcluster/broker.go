package testcluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/node"
	"github.com/karstlog/karst/internal/node/configload"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/test/internal/memnet"
)

// Broker is a machine and the broker on it. Its fields may be changed while the broker is stopped.
type Broker struct {
	ID       int
	Addr     string      // for clients
	Data     string      // karst.data
	Settings []string    // "name=value"; of two with one name, the later wins
	Disk     *vfs.Mem    // nil with OnDisk
	FaultyFS *vfs.Faulty // wraps Disk to inject faults; a kill replaces it

	world   *world
	options node.Options
	topics  []topic
	run     atomic.Pointer[run] // the last one
}

// run is the equivalent of a process: a broker from its startup to its exit.
type run struct {
	node    *node.Node
	process *memnet.Process
	stop    context.CancelCauseFunc
	killed  atomic.Bool
	ended   chan struct{}
	err     error // valid once ended is closed
}

func (w *world) newBroker(id int, opts []Option) *Broker {
	b := &Broker{ID: id, Addr: hostOf(id) + ":9092", world: w, options: node.Options{Wall: w.Wall}}
	b.ReplaceDisk()
	CombineOptions(opts...)(b)
	return b
}

// ReplaceDisk gives a stopped broker an empty disk in memory, and an empty metadata log.
func (b *Broker) ReplaceDisk() {
	b.Data, b.Disk = b.world.t.TempDir(), vfs.NewMem(uint64(b.ID))
	b.Disk.SetClock(b.world.Wall)
	b.mount()
}

func (b *Broker) mount() {
	b.FaultyFS = vfs.NewFaulty(b.Disk)
	b.FaultyFS.RecordOps() // by default it would keep a list of all changes
}

func (b *Broker) allSettings() (pairs []string) {
	own := []string{fmt.Sprint("node.id=", b.ID), "karst.data=" + b.Data, "listeners=" + b.Addr, "karst.http.addr="}
	if b.world.size > 1 {
		var gossip []string
		for id := 1; id <= b.world.size; id++ {
			gossip = append(gossip, hostOf(id)+":7946")
		}
		entry := "karst.join=" + strings.Join(gossip, ",")
		if b.ID == 1 && b.run.Load() == nil {
			entry = "karst.bootstrap=true"
		}
		own = append(own, "karst.cluster.addr="+hostOf(b.ID)+":9093", "karst.gossip.addr="+gossip[b.ID-1], entry)
	}
	for name, value := range ParseSettings(append(own, b.Settings...)...) {
		pairs = append(pairs, name+"="+value)
	}
	return pairs
}

func (b *Broker) launch() {
	t := b.world.t
	loaded, err := configload.Load(configload.Options{Sets: b.allSettings(), Embedded: true})
	if err != nil {
		t.Fatal(err)
	}
	if b.options.InMemory && b.run.Load() != nil {
		t.Fatal("a Light broker has lost its metadata log, and restarts only with OnDisk")
	}
	o, process := b.options, b.world.net.NewProcess(hostOf(b.ID))
	o.Config, o.Static, o.Net = loaded.Broker, loaded.Static, sockets{process}
	if b.Disk != nil {
		o.FS = b.FaultyFS
	}
	if o.Logger != nil {
		loaded.LogWarnings(o.Logger)
	}
	ctx, stop := context.WithCancelCause(context.Background())
	r := &run{node: node.New(o), process: process, stop: stop, ended: make(chan struct{})}
	b.run.Store(r)
	go func() {
		defer close(r.ended)
		r.err = r.node.Run(ctx)
		b.world.net.Kill(process)
		if ctx.Err() == nil && !r.killed.Load() {
			t.Errorf("broker %d has ended by itself: %v", b.ID, r.err)
		}
	}()
}

// StartBrokers starts stopped brokers together, and waits until they serve clients.
func (w *world) StartBrokers(brokers ...*Broker) {
	w.t.Helper()
	for _, b := range brokers {
		b.launch()
	}
	for _, b := range brokers {
		select {
		case <-b.Node().Ready():
		case <-b.run.Load().ended:
			w.t.FailNow()
		case <-time.After(RequestTimeout):
			w.t.Fatalf("broker %d is not ready", b.ID)
		}
	}
}

// Node returns the broker that was started last on this machine.
func (b *Broker) Node() *node.Node { return b.run.Load().node }

// Running reports whether the broker was started and has not ended.
func (b *Broker) Running() bool {
	r := b.run.Load()
	if r == nil {
		return false
	}
	select {
	case <-r.ended:
		return false
	default:
		return true
	}
}

// Stop shuts the broker down cleanly, if it is running.
func (b *Broker) Stop() {
	b.world.t.Helper()
	if err := b.TryStop(); err != nil {
		b.world.t.Errorf("stop broker %d: %v", b.ID, err)
	}
}

// TryStop is Stop for a shutdown that may fail.
func (b *Broker) TryStop() error {
	if !b.Running() {
		return nil
	}
	r := b.run.Load()
	r.stop(nil)
	select {
	case <-r.ended:
		return r.err
	case <-time.After(RequestTimeout):
		return errors.New("it still runs")
	}
}

// Restart stops the broker if it runs, and starts it.
func (b *Broker) Restart() {
	b.world.t.Helper()
	b.Stop()
	b.world.StartBrokers(b)
}

// Kill stops the brokers at the same moment, like kill -9. To simulate a power loss, call PowerLoss
// or LoseUnsyncedData on their disks afterwards.
//
// Goroutines cannot be killed, so the brokers still run their shutdown. Their disks stall and their
// sockets close first, so that they can neither sync their logs nor transfer their leaderships.
func (w *world) Kill(brokers ...*Broker) {
	crashed := make(chan struct{})
	var processes []*memnet.Process
	for _, b := range brokers {
		b.FaultyFS.SetHook(func(vfs.Op) *vfs.Fault { <-crashed; return &vfs.Fault{Err: vfs.ErrCrashed} })
		r := b.run.Load()
		r.killed.Store(true)
		processes = append(processes, r.process)
	}
	w.net.Kill(processes...)
	for _, b := range brokers {
		b.run.Load().stop(errors.New("killed"))
		b.FaultyFS.Crash()
	}
	close(crashed)
	for _, b := range brokers {
		<-b.run.Load().ended
		b.Disk.KillProcess()
		b.mount()
	}
}
