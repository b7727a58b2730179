package commitlog

import (
	"strings"
	"sync"
)

// pathBlock is the size of the blocks of a pathStore. One path keeps its whole block alive.
const pathBlock = 1 << 10

// pathStore packs the path strings of logs and segments into shared blocks. If they were allocated
// individually, they would be interleaved with the short-lived paths of system calls, and the
// fragmentation would keep several times their size resident.
type pathStore struct {
	mu    sync.Mutex
	block strings.Builder
}

// store returns a copy of path that lies in the current block.
func (s *pathStore) store(path string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.block.Cap()-s.block.Len() < len(path) {
		s.block.Reset()
		s.block.Grow(pathBlock)
	}
	at := s.block.Len()
	s.block.WriteString(path)
	return s.block.String()[at:]
}
