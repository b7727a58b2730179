package health

import (
	"fmt"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	deadLettersUnusableID = "dead-letters-unusable"
	recordsFailingID      = "records-failing"
)

// deadLetterDiagnoses reports an unusable dead-letter topic, and a share group that sends all its
// records to the dead-letter topic. Such a group has no lag, so nothing else shows that it
// processes no records.
func deadLetterDiagnoses(p kctlmsg.GroupProgress) (all []Diagnosis) {
	var kept int64
	for _, t := range p.Topics {
		kept += t.Queue.Kept
		if t.Queue.Failed > 0 {
			all = append(all, Diagnosis{
				Reason: ReasonRecordsFailing, Severity: Warning, Topic: t.Topic, findingID: recordsFailingID, weight: float64(t.Queue.Failed),
				Text: fmt.Sprintf("The group failed to process %s in a row in topic %s; failed records go to the "+
					"dead-letter topic.",
					humanize.Count(t.Queue.Failed, "record"), t.Topic),
				Advice: "check the consumers' logs, fix the cause, and then requeue the dead-letter records " +
					"(docs/groups.md)",
			})
		}
	}
	if p.Letters.Fault == "" {
		return all
	}
	s := DiagnoseDeadLetterTopic(p.Group, p.Letters)
	if kept > 0 {
		s.Text += fmt.Sprintf(" The group cannot write %s to the dead-letter topic. Failed records remain pending "+
			"until that topic is fixed or retention deletes them.",
			humanize.Count(kept, "failed record"))
	}
	return append(all, s)
}

// DiagnoseDeadLetterTopic describes what is wrong with a group's dead-letter topic, and how to fix
// it.
func DiagnoseDeadLetterTopic(group string, t kctlmsg.DeadLetterTopic) Diagnosis {
	s := Diagnosis{
		Reason: ReasonDLQUnusable, Severity: Warning, findingID: deadLettersUnusableID,
		Text: fmt.Sprintf("The group's dead-letter topic %s %s.", displayName(t.Name), deadLetterFaultText(t.Fault)),
	}
	switch t.Fault {
	case deadLetterFaultHidden:
		s.Text, s.Advice = "The group's dead-letter topic is unusable, and you are not authorized to describe that topic.",
			askAuthorizedUser
	case kctlmsg.DLQNotFound:
		s.Advice = humanize.Command("`kctl topic create %s -c errors.deadletterqueue.group.enable=true`", t.Name)
	case kctlmsg.DLQDisabled:
		s.Advice = humanize.Command("`kctl config set topic %s errors.deadletterqueue.group.enable=true`", t.Name)
	case kctlmsg.DLQCompacted:
		s.Advice = "if it is acceptable for retention to delete old dead-letter records, disable compaction: " +
			humanize.Command("`kctl topic alter %s -c cleanup.policy=delete --yes`", t.Name)
	case kctlmsg.DLQMaxBytesTooSmall:
		s.Advice = humanize.Command("`kctl config set topic %s max.message.bytes=16MiB`", t.Name)
	case kctlmsg.DLQLoop:
		s.Advice = "stop the group's consumers, remove the dead-letter topic from their subscription, and run " +
			humanize.Command("`kctl share-group delete-offsets %s --topic %s --yes`", groupArgument(group),
				humanize.ShellQuote(t.Name))
	case kctlmsg.DLQInvalidName, kctlmsg.DLQMissingPrefix:
		name := t.Prefix + "NAME"
		if t.Fault == kctlmsg.DLQMissingPrefix {
			name = t.Prefix + t.Name
		}
		s.Advice = "use a different dead-letter topic: " +
			humanize.Command("`kctl topic create %s -c errors.deadletterqueue.group.enable=true --if-not-exists`", name) +
			", then " +
			humanize.Command("`kctl config set group %s errors.deadletterqueue.topic.name=%s`", groupArgument(group),
				humanize.ShellQuote(name))
	}
	return s
}

// deadLetterFaultText rewords a fault for display. Brokers and scripts depend on the faults' own values.
func deadLetterFaultText(fault kctlmsg.DeadLetterFault) string {
	switch fault {
	case kctlmsg.DLQMissingPrefix:
		return "does not start with the prefix required by the broker setting errors.deadletterqueue.topic.name.prefix"
	case kctlmsg.DLQDisabled:
		return "does not have the setting errors.deadletterqueue.group.enable=true"
	case kctlmsg.DLQLoop:
		return "is consumed by the group itself"
	case kctlmsg.DLQCompacted:
		return "is compacted, so it rejects dead-letter records without a key, and keeps only the latest record per key"
	case kctlmsg.DLQMaxBytesTooSmall:
		return "has a max.message.bytes that may be too small for the dead-letter headers"
	}
	return string(fault)
}

// deadLetterFaultHidden replaces the fault of a topic that the user may not describe.
const deadLetterFaultHidden kctlmsg.DeadLetterFault = "cannot work"
