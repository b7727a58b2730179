package rawconn

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
	"pgregory.net/rapid"

	"github.com/karstlog/karst/internal/testkit/reuse"
)

func TestReusedBufferHasNoStaleState(t *testing.T) {
	reuse.CheckDecoder(t, func(t *rapid.T) []byte {
		resp := kmsg.SyncGroupResponse{MemberAssignment: rapid.SliceOf(rapid.Byte()).Draw(t, "assignment")}
		return reuse.MaybeCorrupt(t, resp.AppendTo(make([]byte, 4)))
	}, func() func([]byte) ([]byte, error) {
		c := Conn{MaxResponseBytes: 100}
		return func(frame []byte) ([]byte, error) {
			_, c.Conn = connRespondingWith(frame)
			var resp kmsg.SyncGroupResponse
			err := c.Receive(&resp)
			return resp.MemberAssignment, err
		}
	})
}
