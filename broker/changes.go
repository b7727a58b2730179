package broker

import (
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/acl"
)

// Changes writes the changes that users have ordered to the cluster's history. The console and the
// HTTP API send Kafka requests as their user, so it sees theirs too.
//
// The audit log records every attempt. The history records only what has changed, and so reads the
// response: only that says which entries have succeeded, and what they came to.
type Changes struct {
	Record func(private.Event) // must not wait

	commits recentCommits
}

// describer adds the changes that a request has made.
type describer func(*changeList, kmsg.Request, kmsg.Response)

// Watch makes the APIs that change something record that.
func (ch *Changes) Watch(apis []protocol.API) {
	all := describers()
	for i, api := range apis {
		if describe := all[api.Key]; describe != nil {
			apis[i].Observe = func(c *protocol.Call, req kmsg.Request, resp kmsg.Response) {
				l := changeLists.Get().(*changeList)
				l.call = c
				describe(l, req, resp)
				ch.record(l)
				*l = changeList{}
				changeLists.Put(l)
			}
		}
	}
}

func describers() map[int16]describer {
	all := map[int16]describer{}
	addKafkaDescribers(all)
	addPrivateDescribers(all)
	return all
}

func (ch *Changes) record(l *changeList) {
	for _, e := range l.events {
		ch.Record(private.ChangeBy(l.call.Identity(), l.call.ClientID(), e))
	}
}

// onAutoCreate returns a function that records a topic which was created for the caller. It may be
// used after the call has ended.
func (ch *Changes) onAutoCreate(c *protocol.Call) func(topic string) {
	if ch == nil {
		return nil
	}
	who, clientID := c.Identity(), c.ClientID()
	return func(topic string) {
		ch.Record(private.ChangeBy(who, clientID, ofTopic("topic-created", topic, "was created on first use")))
	}
}

// changeList collects the changes of one request.
type changeList struct {
	call   *protocol.Call
	events []private.Event
	head   string // the text of the last event without its details
}

// changeLists saves an allocation for the requests that applications send too, such as LeaveGroup.
var changeLists = sync.Pool{New: func() any { return new(changeList) }}

// add notes a change, unless its error code says that it was not made. The details follow the text
// after a colon. Consecutive changes that differ only in them, as for partitions, become one event.
func (l *changeList) add(code int16, e private.Event, details string) {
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

// addIfUnknown is for an error code that stands in place of all entries of a response.
func (l *changeList) addIfUnknown(code int16, e private.Event) {
	if code != codeNone {
		l.add(code, e, "")
	}
}

const theCluster = "the cluster"

func ofSubject(name, subject, what string) private.Event {
	return private.Event{Name: name, Subject: subject, Text: subject + " " + what}
}

func ofTopic(name, topic, what string) private.Event {
	e := ofSubject(name, "topic "+topic, what)
	e.Topic = topic
	return e
}

// ofGroup is about a group's offsets in a topic, or about the whole group if topic is empty.
func ofGroup(name, group, topic, what string) private.Event {
	if topic != "" {
		what += " in topic " + topic
	}
	e := ofSubject(name, "group "+group, what)
	e.Group, e.Topic = group, topic
	return e
}

// withSettings marks an event that needs the permission to describe settings.
func withSettings(e private.Event) private.Event {
	e.Setting = true
	return e
}

// naming lists further resources that a reader must be allowed to describe to see the details.
func naming(e private.Event, t acl.ResourceType, names ...string) private.Event {
	for _, name := range names {
		e.Names = append(e.Names, private.EventName{Type: int8(t), Name: name})
	}
	return e
}

// isKctl reports whether a call comes from kctl or the console.
func isKctl(c *protocol.Call) bool { return c.Conn().ClientName == "kctl" }

// isAdminTool is isKctl, but also accepts the default client id of Java's admin client, which
// Kafka's tools have.
func isAdminTool(c *protocol.Call) bool {
	return isKctl(c) || strings.HasPrefix(c.ClientID(), "adminclient-")
}
