package protocol

import (
	"context"
	"fmt"
	"io"
	"os"
	"testing"

	"go.uber.org/goleak"
)

// serverEnv turns the test binary into a server that sends a fixed response to Produce, so that a
// benchmark can separate the server's CPU time from that of its clients.
const serverEnv = "KARST_TEST_NOOP_SERVER"

func TestMain(m *testing.M) {
	if os.Getenv(serverEnv) != "" {
		runNoopServer()
		return
	}
	goleak.VerifyTestMain(m)
}

// runNoopServer prints its address and serves until its input ends.
func runNoopServer() {
	response := &ProduceResponse{Topics: []ProduceTopicResult{{Name: "topic", Partitions: []ProducePartitionResult{{LogAppendTime: -1}}}}}
	route := NewProduceAPI(0, 13, func(c *Call, _ *ProduceRequest) { c.ReplyProduce(response) })
	s, err := NewServer(ServerOptions{APIs: []API{route}, Listeners: []ListenerOptions{{Name: "X", Addr: "127.0.0.1:0"}}})
	if err != nil {
		panic(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		cancel()
	}()
	fmt.Println(s.Addr("X"))
	if err := s.Run(ctx); err != nil {
		panic(err)
	}
}
