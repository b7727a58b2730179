package transport

import (
	"errors"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

func TestHandshakeMayHaveExtraFieldsOrNoLevel(t *testing.T) {
	sent := handshakeMessage{identity: BrokerIdentity{Broker: 3, Level: 7}, rejected: true, reason: "why"}
	body := sent.append(nil)[2:]
	if got, err := decodeHandshake(append(body, "added later"...)); err != nil || got != sent {
		t.Errorf("%+v, %v", got, err)
	}
	sent.identity.Level = metadata.UnknownLevel
	if got, err := decodeHandshake(body[:len(body)-levelBytes]); err != nil || got != sent {
		t.Errorf("without a level: %+v, %v", got, err)
	}
}

// SetClusterLevelCheck is never called here, as on a broker that is still waiting for a quorum.
func TestPeerBelowTheMinimumLevelIsRejected(t *testing.T) {
	const advice = "broker 2 runs a version of Karst that is too old for a rolling upgrade; stop all brokers"
	w := &testNetwork{}
	a := w.start(t, setup{id: 1})
	old := w.start(t, setup{id: 2, options: Options{Identity: func() BrokerIdentity {
		return BrokerIdentity{ClusterID: cluster, Broker: 2, Incarnation: uuid.UUID{2}, Level: metadata.MinLevel - 1}
	}}})
	for _, kind := range []byte{RaftStream, JoinStream, KafkaStream} {
		_, dialed := a.Dial(within(t), 2, kind)
		_, accepted := old.Dial(within(t), 1, kind)
		for _, err := range []error{dialed, accepted} {
			if !errors.As(err, new(*IdentityError)) || !strings.Contains(err.Error(), advice) {
				t.Errorf("stream %q: %v", kind, err)
			}
		}
	}
	if reasons := strings.Join(a.DialFailures(), "\n"); !strings.Contains(reasons, advice) { // for /readyz
		t.Errorf("the reasons are %q", reasons)
	}
}
