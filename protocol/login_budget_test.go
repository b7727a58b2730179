package protocol

import (
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
)

func TestStalledLoginsGiveTheirMemoryToWaitingOnes(t *testing.T) {
	t.Parallel()
	s, addr := serve(t, ServerOptions{Listeners: secured(Security{SASL: map[string]Mechanism{}}), StallTimeout: time.Hour})
	const stalled = 2 * (8 << 20) / (512 << 10)
	for range stalled {
		dial(t, addr).send(be32(500<<10), make([]byte, chunkBytes))
	}
	testkit.Eventually(t, "a stalled connection is closed", func() bool { return s.nextID.Load() == stalled && len(s.connections()) < stalled })
}
