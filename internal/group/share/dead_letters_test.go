package share

import (
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// deliverAndAck delivers the next records and acknowledges them. It reports false if the window is
// full.
func deliverAndAck(t *testing.T, p *Partition, types ...int8) bool {
	first, last := p.end, p.end+int64(len(types))-1
	if !p.Acquire(0, &Acquisition{Remaining: 1}, first, last) {
		return false
	}
	is(t, p.Acknowledge(0, "", []Ack{{first, last, types}}), nil)
	return true
}

func TestPendingDeadLettersDoNotBlockDeliveryUpToALimit(t *testing.T) {
	p, state := waitingPartition(0, 0), &State{}
	p.Config.DeadLetters.Topic = "dlq"
	for range maxArchivingRuns / 500 {
		same(t, deliverAndAck(t, p, slices.Repeat([]int8{AckReject, AckAccept, AckGap, AckAccept}, 500)...), true)
		state = save(t, p, state)
		p = NewPartition(group.ClockReading{}, *state, 0, p.Config)
	}
	same(t, len(state.Batches), 2*maxArchivingRuns)
	same(t, state.WithoutBatches().PendingDeadLetterCount(), maxArchivingRuns)
	same(t, deliverAndAck(t, p, AckAccept), false)
	same(t, p.Backlog(p.end+1).AwaitingDLQ, maxArchivingRuns)
	p.Archive(p.PendingDeadLetters(1))
	same(t, deliverAndAck(t, p, AckAccept), true)
}

func TestOnlyConsecutiveFailuresAreReported(t *testing.T) {
	p := waitingPartition(0, 0)
	p.Config.DeadLetters.Topic = "dlq"
	failed := func() int64 { return p.Backlog(p.end).Failed }
	deliverAndAck(t, p, append(slices.Repeat([]int8{AckRenew}, 20), AckAccept)...)
	is(t, p.Acknowledge(0, "", []Ack{{0, 19, []int8{AckReject}}}), nil) // they fail after a later record has succeeded
	for range 2 {
		same(t, failed(), 0)
		deliverAndAck(t, p, slices.Repeat([]int8{AckReject}, failureStreakThreshold)...)
		same(t, failed(), failureStreakThreshold)
		deliverAndAck(t, p, AckAccept)
	}
	deliverAndAck(t, p, slices.Repeat([]int8{AckReject}, failureStreakThreshold)...)
	p.ObserveLogEnd(clocksAt(time.Hour), p.end)
	same(t, failed(), 0)
}

func TestCheckDeadLetterTopicDetectsMisconfiguration(t *testing.T) {
	type values = map[string]string
	const enable = config.DeadLetterEnableKey
	for _, c := range []struct {
		name         string
		topic        values
		create, read bool
		want         kctlmsg.DeadLetterFault
	}{
		{name: ""},
		{name: "dlq.a", topic: values{enable: "true"}},
		{name: "dlq.a", create: true},
		{name: "dlq.a b", create: true, want: kctlmsg.DLQInvalidName},
		{name: "a", create: true, want: kctlmsg.DLQMissingPrefix},
		{name: "dlq.a", want: kctlmsg.DLQNotFound},
		{name: "dlq.a", topic: values{}, create: true, want: kctlmsg.DLQDisabled},
		{name: "dlq.a", topic: values{enable: "true"}, read: true, want: kctlmsg.DLQLoop},
		{name: "dlq.a", topic: values{enable: "true", "cleanup.policy": "compact"}, want: kctlmsg.DLQCompacted},
		{name: "dlq.a", topic: values{enable: "true", "max.message.bytes": "99"}, want: kctlmsg.DLQMaxBytesTooSmall},
	} {
		conf := config.DeadLetters{Topic: c.name, Prefix: "dlq.", AutoCreate: c.create}
		same(t, CheckDeadLetterTopic(conf, config.Layers{Topic: c.topic}, c.topic != nil, c.read).Fault, c.want)
	}
}
