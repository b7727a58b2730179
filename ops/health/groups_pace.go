package health

import (
	"math"
	"strconv"
	"time"

	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/protocol/private"
)

// Pace is a group's rates over all its topics, in records per second.
type Pace struct {
	Read, Arrive float64
	Left         time.Duration // until it has caught up in all; 0: it keeps up; negative: never
}

// PaceOf sums up a group's rates of reading and of new records. It returns false while a rate is
// not known.
func PaceOf(p private.GroupProgress) (pace Pace, known bool) {
	for _, t := range p.Topics {
		if t.SpanMs == 0 {
			return Pace{}, false
		}
		pace.Read += 1000 * float64(t.Read) / float64(t.SpanMs)
		pace.Arrive += 1000 * float64(t.Arrived) / float64(t.SpanMs)
		x := topicProgress{TopicProgress: t}
		if !x.isBehind() && followsArrivals(t) || pace.Left < 0 {
			continue
		}
		if left := time.Duration(min(x.secondsLeft(), 1e9) * float64(time.Second)); left < 0 || left > pace.Left {
			pace.Left = left
		}
	}
	return pace, len(p.Topics) > 0
}

// Rate formats a number of records per second.
func Rate(perSecond float64) string {
	if perSecond >= 10 {
		return humanize.Number(int64(math.Round(perSecond))) + "/s"
	}
	return strconv.FormatFloat(perSecond, 'g', 2, 64) + "/s"
}
