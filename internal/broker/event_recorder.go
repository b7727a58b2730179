package broker

import (
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// EventRecorder writes the changes that users request to the cluster's event history. The console
// and the HTTP API send Kafka requests on behalf of their user, so their changes are recorded too.
//
// The audit log records every attempt, whereas the event history records only what has changed.
// EventRecorder therefore inspects the response, which alone shows which entries succeeded and with
// what result.
type EventRecorder struct {
	Record func(kctlmsg.Event) // must not block

	commits recentCommits
}

// eventBuilder adds an event to the list for each change that a request has made.
type eventBuilder func(*eventList, kmsg.Request, kmsg.Response)

// ObserveAPIs installs an observer that records events on each of the APIs that change something.
func (ch *EventRecorder) ObserveAPIs(apis []protocol.API) {
	all := eventBuilders()
	for i, api := range apis {
		if describe := all[api.Key]; describe != nil {
			apis[i].Observe = func(c *protocol.Call, req kmsg.Request, resp kmsg.Response) {
				l := eventListPool.Get().(*eventList)
				l.call = c
				describe(l, req, resp)
				ch.record(l)
				*l = eventList{}
				eventListPool.Put(l)
			}
		}
	}
}

func eventBuilders() map[int16]eventBuilder {
	all := map[int16]eventBuilder{}
	addKafkaEventBuilders(all)
	addKctlEventBuilders(all)
	return all
}

func (ch *EventRecorder) record(l *eventList) {
	for _, e := range l.events {
		ch.Record(kctlmsg.NewChangeEvent(l.call.Identity(), l.call.ClientID(), e))
	}
}

// onAutoCreate returns a function that records a topic which was created for the caller. It may be
// used after the call has ended.
func (ch *EventRecorder) onAutoCreate(c *protocol.Call) func(topic string) {
	if ch == nil {
		return nil
	}
	who, clientID := c.Identity(), c.ClientID()
	return func(topic string) {
		ch.Record(kctlmsg.NewChangeEvent(who, clientID, topicEvent("topic-created", topic, "was created on first use")))
	}
}

// eventList collects the events of one request.
type eventList struct {
	call   *protocol.Call
	events []kctlmsg.Event
	head   string // the text of the last event without its details
}

// eventListPool saves an allocation for the requests that applications also send, such as
// LeaveGroup.
var eventListPool = sync.Pool{New: func() any { return new(eventList) }}

// add records an event, unless its error code shows that the change was not made. After a timeout,
// the event is marked as unconfirmed. The details are appended to the text after a colon.
// Consecutive events that differ only in their details, such as those for the partitions of one
// topic, are merged.
func (l *eventList) add(code int16, e kctlmsg.Event, details string) {
	const maxText = 1500
	if e.Unconfirmed = code == codeRequestTimedOut; code != codeNone && !e.Unconfirmed {
		return
	}
	if len(l.events) > 0 && l.head == e.Text && details != "" {
		last := &l.events[len(l.events)-1]
		if last.Unconfirmed == e.Unconfirmed && len(last.Text)+len(details) < maxText {
			last.Text, last.Names = last.Text+"; "+details, slices.Compact(append(last.Names, e.Names...))
			return
		}
	}
	l.head = e.Text
	if details != "" {
		e.Text += ": " + details
	}
	l.events = append(l.events, e)
}

// addIfTimedOut handles a top-level error code, which replaces the entries of a response. It adds
// an unconfirmed event after a timeout, and nothing otherwise.
func (l *eventList) addIfTimedOut(code int16, e kctlmsg.Event) {
	if code != codeNone {
		l.add(code, e, "")
	}
}

const theCluster = "the cluster"

func subjectEvent(name, subject, what string) kctlmsg.Event {
	return kctlmsg.Event{Name: name, Subject: subject, Text: subject + " " + what}
}

func topicEvent(name, topic, what string) kctlmsg.Event {
	e := subjectEvent(name, "topic "+topic, what)
	e.Topic = topic
	return e
}

// groupEvent returns an event about a group's offsets in a topic, or about the whole group if topic
// is empty.
func groupEvent(name, group, topic, what string) kctlmsg.Event {
	if topic != "" {
		what += " in topic " + topic
	}
	e := subjectEvent(name, "group "+group, what)
	e.Group, e.Topic = group, topic
	return e
}

// withSettings marks an event as visible only to users who may describe settings.
func withSettings(e kctlmsg.Event) kctlmsg.Event {
	e.Setting = true
	return e
}

// withResources adds further resources that a user must be allowed to describe in order to see the
// event's details.
func withResources(e kctlmsg.Event, t acl.ResourceType, names ...string) kctlmsg.Event {
	for _, name := range names {
		e.Names = append(e.Names, kctlmsg.EventResource{Type: int8(t), Name: name})
	}
	return e
}

// isKctlClient reports whether a call comes from kctl or the console.
func isKctlClient(c *protocol.Call) bool { return c.Conn().ClientName == "kctl" }

// isAdminTool is like isKctlClient, but also accepts the default client id of Java's admin client,
// which Kafka's tools use.
func isAdminTool(c *protocol.Call) bool {
	return isKctlClient(c) || strings.HasPrefix(c.ClientID(), "adminclient-")
}
