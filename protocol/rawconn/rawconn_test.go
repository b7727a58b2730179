package rawconn

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/protocol"
)

// fakeConn is a connection that responds with fixed bytes, and records what is written to it.
type fakeConn struct {
	net.Conn
	responses, requests bytes.Buffer
}

func (s *fakeConn) Read(p []byte) (int, error)  { return s.responses.Read(p) }
func (s *fakeConn) Write(p []byte) (int, error) { return s.requests.Write(p) }

func connRespondingWith(frame []byte) (*Conn, *fakeConn) {
	s := &fakeConn{}
	s.responses.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(frame))), frame...))
	return &Conn{Conn: s, ClientID: "me", MaxResponseBytes: 100}, s
}

func TestEachKindOfResponseHeaderIsSkipped(t *testing.T) {
	for _, x := range []struct {
		name string
		req  kmsg.Request
		tags []byte
		want kmsg.Response
	}{
		{"not flexible", &kmsg.HeartbeatRequest{Version: 3}, nil, &kmsg.HeartbeatResponse{Version: 3, ErrorCode: 27}},
		{"no tags", &kmsg.HeartbeatRequest{Version: 4}, []byte{0}, &kmsg.HeartbeatResponse{Version: 4, ErrorCode: 27}},
		{
			"a tag", &kmsg.HeartbeatRequest{Version: 4},
			[]byte{1, 9, 2, 'x', 'y'},
			&kmsg.HeartbeatResponse{Version: 4, ErrorCode: 27},
		},
		{
			"ApiVersions", &kmsg.ApiVersionsRequest{Version: 3}, nil,
			&kmsg.ApiVersionsResponse{Version: 3, ErrorCode: 35},
		},
	} {
		c, s := connRespondingWith(x.want.AppendTo(append(make([]byte, 4), x.tags...)))
		got := kmsg.ResponseForKey(x.req.Key())
		if err := c.Call(x.req, got); err != nil || !bytes.Equal(got.AppendTo(nil), x.want.AppendTo(nil)) {
			t.Errorf("%s: %+v, %v", x.name, got, err)
		}
		sent := s.requests.Bytes()
		if int(binary.BigEndian.Uint32(sent)) != len(sent)-4 || string(sent[14:16]) != "me" {
			t.Errorf("%s: the request is %q", x.name, sent)
		}
	}
}

func TestResponsesWithInvalidSizeAreRejected(t *testing.T) {
	for _, size := range []int{0, 3, 5, 101} {
		c, _ := connRespondingWith(make([]byte, size))
		if err := c.Receive(&kmsg.HeartbeatResponse{Version: 4}); err == nil || cap(c.buffer) > 100 {
			t.Errorf("%d bytes: %v, with a buffer of %d", size, err, cap(c.buffer))
		}
	}
}

func TestCallRejectsAStringThatIsTooLong(t *testing.T) {
	req := &kmsg.FindCoordinatorRequest{CoordinatorKey: strings.Repeat("g", 40_000)}
	if err := new(Conn).Call(req, req.ResponseKind()); !errors.Is(err, protocol.ErrFieldTooLong) {
		t.Errorf("got %v, want %v", err, protocol.ErrFieldTooLong)
	}
}
