package rest

import (
	"net/http"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/errorstats"
)

// countError records the error of a request in the broker's error statistics. If a partition leader
// has rejected a batch, that leader has already counted the error for the topic's producers.
func (c *call) countError(err error) {
	if c.r.Context().Err() != nil && time.Since(c.began) < disconnectThreshold {
		return
	}
	e := classify(err)
	r := errorstats.ClientError{
		Caller: c.caller(), Request: "HTTP", Error: errorstats.HTTPErrorName(e.status), Reason: e.text, MissingPermission: c.deniedPermission,
		Topic: c.r.PathValue("topic"), Group: c.r.PathValue("group"), Waited: time.Since(c.began),
	}
	if e.kafka != nil {
		r.Error = errorstats.KafkaErrorName(e.kafka.Code)
	}
	r.Class = errorstats.ClassOf(r.Request, r.Error)
	switch {
	case !c.routed && c.r.ContentLength == 0: // probably a port probe
		r.Class = errorstats.ClassExpected
	case e.text == errNoMemory.text: // karst.memory.limit, which one client's uploads can reach
		r.Class = errorstats.ClassClientFault
	case c.r.Method != http.MethodPost:
	case e.status == http.StatusBadRequest, e.status == http.StatusUnprocessableEntity:
		r.Reason = "a record or parameter is invalid; details are sent only to the client because they may contain record data"
	}
	t, exists := c.s.o.Image().Topic(r.Topic)
	if own := e.kafka == nil || e.kafka == kerr.TopicAuthorizationFailed; own && exists && c.r.Method == http.MethodPost {
		r.WritesTo = t.ID
	}
	c.s.o.ErrorStats.Add(r)
}

func (c *call) caller() errorstats.Caller {
	who := protocol.Identity{Principal: c.user.Principal, Host: c.user.Host}
	return who.Caller(clientID)
}

// disconnectThreshold is how long a client must have waited before its disconnecting counts as a
// failure.
const disconnectThreshold = 2 * time.Second
