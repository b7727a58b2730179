package replica

import (
	"math"
	"testing"
)

// If two followers of one leader had sessions with the same id, they would keep closing each
// other's session.
func TestSessionsOfFollowersHaveDifferentIDs(t *testing.T) {
	var f followerSessions
	for _, from := range []int32{0, math.MaxInt32 - 3, -3} {
		f.lastID.Store(from)
		seen := map[int32]bool{}
		for range 10 {
			id := f.nextID()
			if id <= 0 || seen[id] {
				t.Errorf("after %d: id %d", from, id)
			}
			seen[id] = true
		}
	}
}
