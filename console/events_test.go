package console

import (
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/readmodel"
)

func TestEventsFoldIntoTheBrokerThatCausedThem(t *testing.T) {
	at := func(second int64, kind, topic, text string) readmodel.Event {
		return readmodel.Event{At: time.Unix(second, 0), Kind: kind, Topic: topic, Text: text}
	}
	var got []string
	for _, s := range groupByCause([]readmodel.Event{
		at(500, "isr", "a", "topic a: the ISR shrank in 1 of 3 partitions"),
		at(13, "isr", "a", "topic a: the ISR shrank in 1 of 3 partitions"),
		at(12, "isr", "a", "topic a: the ISR grew in 1 of 3 partitions"),
		at(11, "broker", "", "broker 2 is alive"),
		at(5, "topic", "c", "topic c was created"),
		at(1, "broker", "", "broker 2 is fenced"),
		at(1, "isr", "__x", "topic __x: the ISR shrank in 3 of 3 partitions"),
		at(1, "election", "b", "topic b: no leader for 1 of 3 partitions"),
	}) {
		_, text := s.toneAndText()
		got = append(got, text+"|"+s.consequences())
	}
	if !slices.Equal(got, []string{
		"topic a: the ISR shrank in 1 of 3 partitions|", "broker 2 is alive|Replicas caught up in a.", "topic c was created|",
		"broker 2 is down|No leader in b. Replicas fell out of sync in a, __x.",
	}) {
		t.Errorf("%q", got)
	}
}
