package replica

import (
	"log/slog"
	"runtime"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica/replicatest"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage"
)

// A field in a log, a segment or a partition costs a large broker 100,000 times its size.
func TestIdleReplicaUsesLittleHeap(t *testing.T) {
	const partitions, most = 400, 4096
	path := t.TempDir() // a disk in memory would count too
	dirs := replicatest.OpenDirs(t, storage.DirsOptions{FS: vfs.OS(), Paths: []string{path}})
	defer func() { _ = dirs.Close() }()
	s := &testBroker{t: t, im: metadata.EmptyImage()}
	s.Set = NewSet(Options{BrokerID: 1, Dirs: dirs, Logger: slog.New(slog.DiscardHandler)})
	s.register()
	s.topic("first", 1, nil)
	s.put("first", 0, 1)
	before := liveHeap()
	s.topic("t", partitions, nil)
	for i := range int32(partitions) {
		s.put("t", i, 1)
	}
	each := (liveHeap() - before) / partitions
	if each -= int64(len(path)) * 2; each > most { // it is in the paths of the log and its segment
		t.Errorf("a leader with one record takes %d bytes, want at most %d", each, most)
	}
	t.Log(each)
	runtime.KeepAlive(s)
}

func liveHeap() int64 {
	runtime.GC()
	runtime.GC() // empties the pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
