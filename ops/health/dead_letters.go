package health

import (
	"fmt"

	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/protocol/private"
)

const (
	lettersID = "dead-letters-unusable"
	failingID = "records-failing"
)

// deadLetters tells of a dead-letter topic that cannot work, and of a group whose records all go
// there. Such a group has no lag, so nothing else shows that it gets no work done.
func deadLetters(p private.GroupProgress) (all []Sentence) {
	var kept int64
	for _, t := range p.Topics {
		kept += t.Queue.Kept
		if t.Queue.Failed > 0 {
			all = append(all, Sentence{
				Reason: Failing, Severity: Warning, Topic: t.Topic, check: failingID, weight: float64(t.Queue.Failed),
				Text: fmt.Sprintf("Has failed on %s of %s in a row, which become dead letters.",
					humanize.Count(t.Queue.Failed, "record"), t.Topic),
				Advice: "read the logs of its members, mend the cause, and put the letters back (docs/groups.md)",
			})
		}
	}
	if p.Letters.Fault == "" {
		return all
	}
	s := ExplainLetters(p.Group, p.Letters)
	if kept > 0 {
		s.Text += fmt.Sprintf(" It keeps %s until that is mended, or until their retention ends.",
			humanize.Count(kept, "failed record"))
	}
	return append(all, s)
}

// ExplainLetters says what is wrong with a group's dead-letter topic, and how to mend that.
func ExplainLetters(group string, t private.LetterTopic) Sentence {
	s := Sentence{
		Reason: NoDeadLetters, Severity: Warning, check: lettersID,
		Text: fmt.Sprintf("Its dead-letter topic %s %s.", displayName(t.Name), t.Fault),
	}
	switch t.Fault {
	case lettersHidden:
		s.Text, s.Advice = "Its dead-letter topic, which you may not describe, cannot work.", askAnother
	case private.LettersMissing:
		s.Advice = humanize.Command("`kctl topic create %s -c errors.deadletterqueue.group.enable=true`", t.Name)
	case private.LettersDisabled:
		s.Advice = humanize.Command("`kctl config set topic %s errors.deadletterqueue.group.enable=true`", t.Name)
	case private.LettersCompacted:
		s.Advice = "if retention may delete its old records: " +
			humanize.Command("`kctl topic alter %s -c cleanup.policy=delete --yes`", t.Name)
	case private.LettersTooSmall:
		s.Advice = humanize.Command("`kctl config set topic %s max.message.bytes=16MiB`", t.Name)
	case private.LettersLoop:
		s.Advice = "stop its members, take that topic out of their subscription, and run " +
			humanize.Command("`kctl share-group delete-offsets %s --topic %s --yes`", groupArgument(group),
				humanize.ShellWord(t.Name))
	case private.LettersMisnamed, private.LettersUnprefixed:
		name := t.Prefix + "NAME"
		if t.Fault == private.LettersUnprefixed {
			name = t.Prefix + t.Name
		}
		s.Advice = "name another topic: " +
			humanize.Command("`kctl topic create %s -c errors.deadletterqueue.group.enable=true --if-not-exists`", name) +
			", " + humanize.Command("`kctl config set group %s errors.deadletterqueue.topic.name=%s`",
			groupArgument(group), humanize.ShellWord(name))
	}
	return s
}

// lettersHidden replaces the fault of a topic that the user may not describe.
const lettersHidden private.LetterFault = "cannot work"
