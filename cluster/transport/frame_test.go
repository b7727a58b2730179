package transport

import (
	"bytes"
	"encoding/binary"
	"testing"

	"pgregory.net/rapid"

	"github.com/karstlog/karst/internal/testkit/reuse"
)

func TestReusedFrameBufferHasNoStaleData(t *testing.T) {
	reuse.CheckDecoder(t, func(t *rapid.T) []byte {
		body := rapid.SliceOfN(rapid.Byte(), 4, 99).Draw(t, "body")
		return reuse.MaybeCorrupt(t, append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...))
	}, func() func([]byte) ([]byte, error) {
		var buf []byte
		return func(frame []byte) (_ []byte, err error) {
			buf, err = readFrame(bytes.NewReader(frame), buf, 100)
			return buf, err
		}
	})
}
