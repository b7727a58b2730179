package registry

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// record adds a change to the cluster's event history.
func (u *userCall) record(e kctlmsg.Event) {
	if u.o.RecordEvent != nil {
		u.o.RecordEvent(kctlmsg.NewChangeEvent(&u.who, u.clientID, e))
	}
}

// recordWrite records the outcome of a change whose records the leader may have appended.
func (u *userCall) recordWrite(c state.Change, r state.ChangeResult, err error) {
	if err != nil && state.AsError(err).Code != state.CodeNoLeader {
		return
	}
	e := kctlmsg.Event{Name: "schema-" + string(c.Kind), Subject: "the schema registry", Unconfirmed: err != nil}
	if c.Subject != "" {
		e.Subject, e.Topic = "subject "+c.Subject, state.TopicOfSubject(c.Subject)
	}
	e.Text = e.Subject + " " + changeText(c, r)
	u.record(e)
}

func changeText(c state.Change, r state.ChangeResult) string {
	deleted := "deleted"
	if c.Permanent {
		deleted += " permanently"
	}
	switch c.Kind {
	case state.ChangeRegister:
		if r.Version.Version == 0 {
			return "got a new version"
		}
		return fmt.Sprintf("got version %d with the schema id %d", r.Version.Version, r.Version.ID)
	case state.ChangeDeleteVersion:
		return fmt.Sprintf("had version %d %s", c.Version, deleted)
	case state.ChangeDeleteSubject:
		return "was " + deleted
	case state.ChangeSetConfig:
		c.Config.ConfluentOnlyConfig = state.ConfluentOnlyConfig{} // rules and metadata can hold secrets
		if c.Config.Alias != nil {                                 // the viewer may not be authorized for the target subject
			c.Config.Alias = new(kctlmsg.HiddenName)
		}
		text := "got new settings: " + string(state.EncodeJSON(c.Config))
		if len(c.Unset) > 0 {
			text += ", without " + strings.Join(c.Unset, ", ")
		}
		return text
	case state.ChangeDeleteConfig:
		return "had its settings deleted"
	case state.ChangeSetMode:
		return "got the mode " + string(cmp.Or(r.Mode, c.Mode))
	}
	return "had its mode deleted"
}

func (u *userCall) recordOwnership(owned bool) {
	verb, subject := "released", "topic "+u.o.Topic
	if owned {
		verb = "adopted"
	}
	u.record(kctlmsg.Event{
		Name: "schema-topic-" + verb, Subject: subject, Topic: u.o.Topic,
		Text: subject + " was " + verb + " by the schema registry",
	})
}
