package protocol

import "github.com/karstlog/karst/internal/util/memory"

// maxInterned is how many names a connection remembers, and maxInternedBytes how long they may be. Topic names have at
// most 249 bytes.
const (
	maxInterned      = 1024
	maxInternedBytes = 249
	// The first unchargedNameBytes are not charged to the budget. nameBytes is the memory that a
	// name uses in addition to its text.
	unchargedNameBytes = 8 << 10
	nameBytes          = 64
)

// interner turns the same bytes into the same string, so that a client that names the same topics in every request
// allocates nothing for them.
type interner struct {
	names   map[string]string
	account memory.Account // without a pool, nothing is charged
}

func (in *interner) intern(b []byte) string {
	if len(b) == 0 {
		return ""
	}
	if s, ok := in.names[string(b)]; ok {
		return s
	}
	s := string(b)
	if len(s) > maxInternedBytes {
		return s
	}
	pool := in.account.Pool
	if in.names == nil || len(in.names) >= maxInterned || in.account.Charged() > 0 && !pool.UnderHalfFull() {
		in.reset()
		in.names = map[string]string{}
	}
	if pool != nil {
		in.account.Add(nameBytes + len(s))
	}
	in.names[s] = s
	return s
}

func (in *interner) reset() {
	in.names = nil
	in.account.Clear()
}
