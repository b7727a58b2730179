package console_test

import (
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/console/userconn"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestRelayedConnectionIsClosedByALaterRevocation(t *testing.T) {
	t.Parallel()
	server := certstest.Must(protocol.NewServer(protocol.ServerOptions{Internal: true}))
	var revokedAt atomic.Int64
	r := userconn.New(userconn.Options{
		ID: 1, Server: server, Image: metadata.EmptyImage, RevokedAt: func(string) int64 { return revokedAt.Load() },
	})
	testkit.Run(t, r.Run)
	revokedAt.Store(20)
	conn := certstest.Must(r.Dial(t.Context(), protocol.Identity{Principal: "User:ann"}, 1))
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(time.Minute)) // it is open
	for _, step := range []struct {
		revokedAt int64
		serves    bool
	}{{20, true}, {10, true}, {0, true}, {30, false}} { // the serving broker may be behind
		revokedAt.Store(step.revokedAt)
		server.CloseRevokedConns()
		var size uint32
		_, err := conn.Write(kmsg.NewRequestFormatter().AppendRequest(nil, &kmsg.ApiVersionsRequest{}, 1))
		err = cmp.Or(err, binary.Read(conn, binary.BigEndian, &size))
		_, _ = io.CopyN(io.Discard, conn, int64(size)) // the next step fails if this does
		if (err == nil) != step.serves {
			t.Errorf("with a revocation at %d: %v", step.revokedAt, err)
		}
	}
}

func TestUsersCanRevokeTheirOwnCredentials(t *testing.T) {
	c := startAuthFixture(t)
	u := c.browser()
	u.post(200, "/topics", "do=Log in&user=ann&password=canary")
	u.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	retry(t, func() error { // until the cluster's level has risen
		if status, body := u.send("/users", u.signed("do=Revoke user&user=ann&confirm=revoke")); status != 303 {
			return errors.New(body)
		}
		return nil
	})
	u.expect(401, "/topics", "")
	c.awaitAuditLines(`"event":"login","allowed":false,"principal":"User:ann".*"/users".*connection ended`)
}

func TestOneUserCannotTakeAllLiveTailSlots(t *testing.T) {
	c := startAuthFixture(t)
	ann := c.browser(c.ca.Issue("ann"))
	for range 16 {
		ann.tail()
	}
	if status, body := ann.send("/topic/tail?name=t", ""); status != 429 || !strings.Contains(body, "16 live tails") {
		t.Errorf("one more tail: %d", status)
	}
	c.browser(c.ca.Issue("ops")).tail()
}

func TestUndoingARevocationRestoresNoSession(t *testing.T) {
	c := startAuthFixture(t)
	admin := connect(t, c.broker.Bootstrap(), kgo.SoftwareNameAndVersion("kctl", "test"), kgo.MaxVersions(nil))
	byPassword, bySignOn := c.browser(), c.browser()
	byPassword.post(200, "/topics", "do=Log in&user=ann&password=canary")
	bySignOn.expect(200, bySignOn.signOn("/topics", "name=ann"), "")
	for _, undo := range []bool{false, true} {
		retry(t, func() error { // until the cluster's level has risen
			done, err := kctlmsg.RevokePrincipal.Call(t.Context(), admin, kctlmsg.RevokePrincipalRequest{Principal: "User:ann", Undo: undo})
			return cmp.Or(err, done.Err())
		})
	}
	byPassword.expect(401, "/topics", "")
	bySignOn.expect(401, "/topics", "")
}
