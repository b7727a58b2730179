package broker

import (
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
)

func TestAllowedTopicAccessDoesNotAllocate(t *testing.T) {
	calls := make(chan *protocol.Call, 1)
	srv, err := protocol.NewServer(protocol.ServerOptions{
		APIs:      []protocol.API{{Key: int16(kmsg.Produce), Serve: func(c *protocol.Call) { calls <- c }}},
		Listeners: []protocol.ListenerOptions{{Name: "PLAINTEXT", Addr: "127.0.0.1:0"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() { _ = srv.Run(t.Context()) })
	t.Cleanup(running.Wait)
	conn, err := net.Dial("tcp", srv.Addr("PLAINTEXT").String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	(&client{t: t, conn: conn}).send(produceReq(0, 0))
	call := <-calls
	defer call.NoReply()

	acls := new(acl.Set).With(acl.Binding{
		Type: acl.Topic, Name: "a", Pattern: acl.Prefixed, Principal: acl.WildcardPrincipal, Host: "127.0.0.0/8",
		Operation: acl.All, Permission: acl.Allow,
	})
	guard := &Authorizer{Policy: &acl.Policy{}, ACLs: func() *acl.Set { return acls }, Audit: audit.New(io.Discard, nil, time.Now)}
	n := testing.AllocsPerRun(1000, func() {
		access := topicAccess{authz: guard, op: acl.Write}
		err = access.check(call, nil, "app", uuid.UUID{})
	})
	if n != 0 || err != nil {
		t.Errorf("%v allocations, error %v", n, err)
	}
}
