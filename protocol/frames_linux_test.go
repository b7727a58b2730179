package protocol

import (
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
)

// The kernel counts a packet against the receive buffer until its last byte is read. So a few
// unread bytes can keep the TCP window closed, and a reader that waits for more bytes would wait
// indefinitely. Socket buffer sizes vary, so the test starts the second frame at many positions.
func TestLargeFrameIsReadDespiteZeroTCPWindow(t *testing.T) {
	testkit.Slow(t)
	paused := make(chan struct{})
	route := NewProduceAPI(3, 13, func(c *Call, r *ProduceRequest) {
		if r.Topics[0].Name == "first" {
			paused <- struct{}{}
			<-paused
		}
		c.ReplyProduce(&ProduceResponse{})
	})
	_, addr := serve(t, ServerOptions{APIs: []API{route}})
	last := request(3, produce(7, 1, "t", make([]byte, 3<<20)))
	for n := 8 << 10; n < 300<<10; n += 8 << 10 {
		c := dial(t, addr)
		c.send(request(1, produce(7, 1, "first", nil)))
		<-paused
		stream := slices.Concat(request(2, produce(7, 1, "t", make([]byte, n))), last)
		_ = c.SetWriteDeadline(time.Now().Add(20 * time.Millisecond)) // it fills the buffers
		sent, err := c.Write(stream)
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatal(err)
		}
		paused <- struct{}{}
		_ = c.SetWriteDeadline(time.Time{})
		c.send(stream[sent:])
		for range 3 {
			c.readResponse()
		}
		_ = c.Close()
	}
}
