package protocol

import (
	"bytes"
	"net"
	"testing"

	"github.com/karstlog/karst/internal/util/memory"
)

func TestShortRequestDoesNotPinAChunkBuffer(t *testing.T) {
	client, server := net.Pipe()
	defer func() { _ = client.Close() }()
	pool := memory.NewPool("small", 1<<20)
	f := &frameReader{
		ctx: t.Context(), buffers: newBuffers(memory.Requests{Small: pool}, true), maxBytes: 1 << 20,
		idle: func(readerWait, int) error { return nil }, busy: func() {},
	}
	f.open(server)
	body := bytes.Repeat([]byte("x"), 100)
	go func() { _, _ = client.Write(append(be32(100), body...)) }()
	got, err := f.next()
	if err != nil || !bytes.Equal(got.bytes, body) || pool.Used() > smallBytes {
		t.Errorf("%q, %v; it holds %d bytes", got.bytes, err, pool.Used())
	}
}
