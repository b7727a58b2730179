package share

import (
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/group"
	"github.com/karstlog/karst/protocol/private"
)

// answer delivers the next records and acknowledges them. It reports false if the window is full.
func answer(t *testing.T, p *Partition, types ...int8) bool {
	first, last := p.end, p.end+int64(len(types))-1
	if !p.Acquire(0, &Acquisition{Left: 1}, first, last) {
		return false
	}
	is(t, p.Acknowledge(0, "", []Ack{{first, last, types}}), nil)
	return true
}

func TestKeptRecordsLetOthersPassUpToALimit(t *testing.T) {
	p, state := waitingPartition(0, 0), &State{}
	p.Config.DeadLetters.Topic = "dlq"
	for range maxKeptRuns / 500 {
		same(t, answer(t, p, slices.Repeat([]int8{Reject, Accept, Gap, Accept}, 500)...), true)
		state = save(t, p, state)
		p = NewPartition(group.Now{}, *state, 0, p.Config)
	}
	same(t, len(state.Batches), 2*maxKeptRuns)
	same(t, state.Summary().Kept(), maxKeptRuns)
	same(t, answer(t, p, Accept), false)
	same(t, p.Backlog(p.end+1).Kept, maxKeptRuns)
	p.Archive(p.DeadLetters(1))
	same(t, answer(t, p, Accept), true)
}

func TestOnlyFailuresInARowAreReported(t *testing.T) {
	p := waitingPartition(0, 0)
	p.Config.DeadLetters.Topic = "dlq"
	failed := func() int64 { return p.Backlog(p.end).Failed }
	answer(t, p, append(slices.Repeat([]int8{Renew}, 20), Accept)...)
	is(t, p.Acknowledge(0, "", []Ack{{0, 19, []int8{Reject}}}), nil) // they end after a later one has succeeded
	for range 2 {
		same(t, failed(), 0)
		answer(t, p, slices.Repeat([]int8{Reject}, failingFrom)...)
		same(t, failed(), failingFrom)
		answer(t, p, Accept)
	}
	answer(t, p, slices.Repeat([]int8{Reject}, failingFrom)...)
	p.Observe(clocksAt(time.Hour), p.end)
	same(t, failed(), 0)
}

func TestFaultsOfADeadLetterTopic(t *testing.T) {
	type values = map[string]string
	const enable = config.DeadLetterEnable
	for _, c := range []struct {
		name         string
		topic        values
		create, read bool
		want         private.LetterFault
	}{
		{name: ""},
		{name: "dlq.a", topic: values{enable: "true"}},
		{name: "dlq.a", create: true},
		{name: "dlq.a b", create: true, want: private.LettersMisnamed},
		{name: "a", create: true, want: private.LettersUnprefixed},
		{name: "dlq.a", want: private.LettersMissing},
		{name: "dlq.a", topic: values{}, create: true, want: private.LettersDisabled},
		{name: "dlq.a", topic: values{enable: "true"}, read: true, want: private.LettersLoop},
		{name: "dlq.a", topic: values{enable: "true", "cleanup.policy": "compact"}, want: private.LettersCompacted},
		{name: "dlq.a", topic: values{enable: "true", "max.message.bytes": "99"}, want: private.LettersTooSmall},
	} {
		conf := config.DeadLetters{Topic: c.name, Prefix: "dlq.", AutoCreate: c.create}
		same(t, CheckDeadLetters(conf, config.Layers{Topic: c.topic}, c.topic != nil, c.read).Fault, c.want)
	}
}
