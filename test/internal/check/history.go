package check

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"
)

// Write is one record that a producer sent. Times are of one clock that all clients share.
type Write struct {
	Process    int           `json:"process"`
	Seq        int64         `json:"seq"`   // increases with each operation of the process
	Value      int64         `json:"value"` // no other record has it
	Partition  Partition     `json:"partition"`
	Invoke     time.Duration `json:"invoke"`
	Complete   time.Duration `json:"complete"`
	Outcome    Outcome       `json:"outcome"`
	Offset     int64         `json:"offset"` // as acknowledged; -1 if unknown
	Acks       int8          `json:"acks"`   // 0, 1, or -1 for all
	Idempotent bool          `json:"idempotent"`
	InOrder    bool          `json:"in_order,omitempty"` // one request in flight: a retry may duplicate, but not reorder
	Txn        int64         `json:"txn"`                // transaction it belongs to, 0 for none
}

// Read is one record that a consumer received.
type Read struct {
	Process   int           `json:"process"`
	Session   int           `json:"session"` // offsets increase within one session of a process
	Seq       int64         `json:"seq"`     // increases with each operation of the process
	Partition Partition     `json:"partition"`
	Offset    int64         `json:"offset"`
	Value     int64         `json:"value"`
	Corrupt   bool          `json:"damaged"`
	Committed bool          `json:"committed"` // at isolation read_committed
	Txn       int64         `json:"txn"`       // transaction that read it, 0 for none
	Invoke    time.Duration `json:"invoke"`
	Complete  time.Duration `json:"complete"`
}

// OffsetBound identifies one of the boundary offsets of a partition that clients can see.
type OffsetBound string

// The bounds. A client must never see one of them decrease.
const (
	BoundHighWatermark OffsetBound = "hw"
	BoundStableOffset  OffsetBound = "lso"
	BoundLogStart      OffsetBound = "start"
)

// BoundObservation is the value of a bound that a client has seen. Bounds never decrease for one
// process, because it ignores leaders that are older than the newest one that it knows (KIP-320).
type BoundObservation struct {
	Process   int           `json:"process"`
	Bound     OffsetBound   `json:"bound"`
	Partition Partition     `json:"partition"`
	Offset    int64         `json:"offset"`
	Invoke    time.Duration `json:"invoke"`
	Complete  time.Duration `json:"complete"`
}

// LogEntry is one record of a log: what the checkers compare between replicas, and what the final
// reader found.
type LogEntry struct {
	Offset int64
	Value  int64
	Epoch  int32 // leader epoch; -1 if unknown
}

// ReplicaDump is the log of one replica, read when the workload had ended.
type ReplicaDump struct {
	Broker        int32
	Partition     Partition
	Start         int64
	HighWatermark int64
	Entries       []LogEntry
}

// Txn is how a transaction ended, as its producer knows it. Its writes and reads refer to it by ID.
type Txn struct {
	ID       int64         `json:"id"` // 1 and up
	Process  int           `json:"process"`
	Invoke   time.Duration `json:"invoke"` // before its first operation
	Decide   time.Duration `json:"decide"` // before EndTxn was sent; 0: not sent, or unknown
	Complete time.Duration `json:"complete"`
	Commit   bool          `json:"commit"`  // whether a commit was requested
	Outcome  Outcome       `json:"outcome"` // OutcomeFailed: it was aborted, whatever was requested
}

func (t *Txn) committed() bool { return t.Outcome == OutcomeOK && t.Commit }

// aborted reports whether t certainly did not commit. Only its producer can request a commit.
func (t *Txn) aborted() bool { return t.Outcome == OutcomeFailed || !t.Commit }

// OpenTxn is a transaction that is still open in a partition.
type OpenTxn struct {
	Partition  Partition
	ProducerID int64
	First      int64 // offset
}

// History is what clients did and observed. Final has each partition's log as a new consumer read
// it at the end, with read_committed if there were transactions.
type History struct {
	Writes       []Write
	Reads        []Read
	Observations []BoundObservation
	Dumps        []ReplicaDump
	Txns         []Txn
	Open         []OpenTxn // after the workload had ended
	Final        map[Partition][]LogEntry
	End          time.Duration // when the history was closed
}

// Recorder keeps a history in memory and in a file, with one JSON line per invocation and completion. The file survives a killed
// test. It is safe for concurrent use.
type Recorder struct {
	out io.Writer
	mu  struct {
		sync.Mutex
		writes  map[opKey]Write
		history History
		err     error
	}
}

type opKey struct {
	process int
	seq     int64
}

// line is one line of a history file.
type line struct {
	Write       *Write            `json:"write,omitempty"`
	Read        *Read             `json:"read,omitempty"`
	Observation *BoundObservation `json:"sight,omitempty"`
	Txn         *Txn              `json:"txn,omitempty"`
}

// NewRecorder returns a recorder that appends to out; nil keeps the history in memory only.
func NewRecorder(out io.Writer) *Recorder {
	r := &Recorder{out: out}
	r.mu.writes = map[opKey]Write{}
	return r
}

// Write adds a write. Call it before sending (Outcome OutcomeUnknown), and again with the outcome.
func (r *Recorder) Write(w Write) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.writes[opKey{w.Process, w.Seq}] = w
	r.putLocked(line{Write: &w})
}

// Read adds a record that a consumer received.
func (r *Recorder) Read(x Read) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.history.Reads = append(r.mu.history.Reads, x)
	r.putLocked(line{Read: &x})
}

// ObserveBound adds a bound that a client observed.
func (r *Recorder) ObserveBound(s BoundObservation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.history.Observations = append(r.mu.history.Observations, s)
	r.putLocked(line{Observation: &s})
}

// Txn records how a transaction ended.
func (r *Recorder) Txn(t Txn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.history.Txns = append(r.mu.history.Txns, t)
	r.putLocked(line{Txn: &t})
}

func (r *Recorder) putLocked(l line) {
	if r.out == nil || r.mu.err != nil {
		return
	}
	b, err := json.Marshal(l)
	if err == nil {
		_, err = r.out.Write(append(b, '\n'))
	}
	r.mu.err = err
}

// History returns the history so far, with writes sorted by process and sequence, and any error from writing the file.
func (r *Recorder) History() (History, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	h := r.mu.history
	h.Reads, h.Observations, h.Txns = slices.Clone(h.Reads), slices.Clone(h.Observations), slices.Clone(h.Txns)
	h.Writes = sortedWrites(r.mu.writes)
	return h, r.mu.err
}

func sortedWrites(m map[opKey]Write) []Write {
	return slices.SortedFunc(maps.Values(m), func(a, b Write) int {
		return cmp.Or(cmp.Compare(a.Process, b.Process), cmp.Compare(a.Seq, b.Seq))
	})
}

// LoadHistory reads a history file. A last line that was cut off is ignored.
func LoadHistory(in io.Reader) (History, error) {
	r := NewRecorder(nil)
	s := bufio.NewScanner(in)
	s.Buffer(nil, 16<<20)
	var bad error
	for n := 1; s.Scan(); n++ {
		if bad != nil {
			return History{}, bad
		}
		var l line
		if err := json.Unmarshal(s.Bytes(), &l); err != nil {
			bad = fmt.Errorf("history line %d: %w", n, err)
			continue
		}
		switch {
		case l.Write != nil:
			r.Write(*l.Write)
		case l.Read != nil:
			r.Read(*l.Read)
		case l.Observation != nil:
			r.ObserveBound(*l.Observation)
		case l.Txn != nil:
			r.Txn(*l.Txn)
		}
	}
	if err := s.Err(); err != nil {
		return History{}, err
	}
	return r.History()
}
