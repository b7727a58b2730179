package commitlog

import (
	"io"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/pace"
)

const (
	// coldPiece is how much is sent at a time to a reader of records that come from the disk.
	coldPiece = 128 << 10
	// tailFor is how long replays stay limited after somebody has read the newest records of a log.
	tailFor = time.Second
	// replayBurst makes up for pauses that last longer than was asked for.
	replayBurst = 2 * time.Millisecond
	// gainOnEnd times a log's growth is free for each of its readers, so that all of them catch up.
	gainOnEnd = 2
)

// Replays limits the combined rate of the consumers whose records come from the disk, while others
// read at the end of a log. Even alone, a disk at full speed delays those: by its interrupts, and
// in a virtual machine by the work of the host.
type Replays struct {
	pacer  pace.Pacer
	tailAt atomic.Int64 // wall clock, ms, of the last read at the end of a log
}

// SetRate sets the limit in bytes per second. 0 is none.
func (r *Replays) SetRate(perSecond int64) {
	if perSecond <= 0 {
		perSecond = pace.Unlimited
	}
	r.pacer.SetRate(float64(perSecond))
}

func (r *Replays) noteTail(nowMillis int64) {
	if r.tailAt.Load() != nowMillis {
		r.tailAt.Store(nowMillis)
	}
}

// charge returns how many of a read's n bytes count against the limit. The log has grown by grown
// bytes since that reader's last read.
func (r *Replays) charge(n, grown, nowMillis int64) int64 {
	if (time.Duration(nowMillis-r.tailAt.Load()) * time.Millisecond).Abs() >= tailFor {
		return 0
	}
	return max(0, n-gainOnEnd*grown)
}

// coldness says how a Slice is sent whose reader loads records from the disk.
type coldness struct {
	cold    bool
	charged int32 // bytes that count against Replays
}

// giveWay precedes a step that takes long or may wait for the disk. While a goroutine that the
// network has woken keeps running, Go looks at the other sockets only every 10 ms, even with idle
// processors. A yield makes one of those watch them.
func giveWay() { runtime.Gosched() }

// writeCold is WriteTo for a reader that loads records from the disk.
func (s *Slice) writeCold(w io.Writer) (sent int64, err error) {
	for sent < int64(s.n) && err == nil {
		piece := Slice{file: s.file, pos: s.pos + sent, n: min(coldPiece, s.n-int(sent))}
		if due := min(int64(piece.n), int64(s.charged)-sent); due > 0 {
			time.Sleep(s.file.cache.Replays.pacer.Take(due, time.Now()))
		}
		giveWay()
		var n int64
		n, err = piece.WriteTo(w)
		sent += n
	}
	return sent, err
}
