package replica

import (
	"testing"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// However corruption is found, it appears both in the list of problems and in the metric.
func TestCorruptionIsListedAndCounted(t *testing.T) {
	const segment = "/log/t-0/00000000000000000000.log"
	whileStopped := func(spoil func([]byte) []byte) func(*testBroker) {
		return func(s *testBroker) {
			if err := s.dirs.Close(); err != nil {
				s.t.Fatal(err)
			}
			p, err := files.ReadIfExists(s.fs, segment)
			if err == nil {
				err = vfs.WriteSynced(s.fs, segment, spoil(p))
			}
			if err != nil {
				s.t.Fatal(err)
			}
			s.start()
			s.register()
			if l, ok := s.dirs.Get(files.TopicPartition{Topic: "t"}); ok {
				_ = l.Load() // as the scrubber would
			}
		}
	}
	for name, corruption := range map[string]func(*testBroker){
		"marked": func(s *testBroker) {
			s.get("t", 0).log.MarkCorrupt(commitlog.Corruption{To: 3, Err: &files.CorruptError{}})
		},
		"cut short":    whileStopped(func(p []byte) []byte { return p[:len(p)-1] }),
		"leader epoch": whileStopped(func(p []byte) []byte { p[15] ^= 0x55; return p }),
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestBroker(t, vfs.NewMem(1))
			s.register()
			s.topic("t", 2, nil)
			s.put("t", 0, 3)
			corruption(s)
			if got := s.Problems(); len(got) != 1 || got[0].Corruption == nil || got[0].Partition != 0 {
				t.Errorf("problems: %+v", got)
			}
			if n := s.metrics()["karst_storage_damaged_logs /log"]; n != 1 {
				t.Errorf("the metric counts %v damaged logs", n)
			}
		})
	}
}
