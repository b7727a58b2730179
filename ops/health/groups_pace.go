package health

import (
	"math"
	"strconv"
	"time"

	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/protocol/private"
)

// GroupRates is a group's rates over all its topics, in records per second.
type GroupRates struct {
	ConsumeRate, ProduceRate float64
	TimeToCatchUp            time.Duration // until it has caught up in all; 0: it keeps up; negative: never
}

// GroupRatesOf sums up a group's rates of reading and of new records. It returns false while a rate is
// not known.
func GroupRatesOf(p private.GroupProgress) (rates GroupRates, known bool) {
	for _, t := range p.Topics {
		if t.SpanMs == 0 {
			return GroupRates{}, false
		}
		rates.ConsumeRate += 1000 * float64(t.Read) / float64(t.SpanMs)
		rates.ProduceRate += 1000 * float64(t.Arrived) / float64(t.SpanMs)
		x := topicProgress{TopicProgress: t}
		if !x.isBehind() && keepsUpWithProducers(t) || rates.TimeToCatchUp < 0 {
			continue
		}
		if left := time.Duration(min(x.secondsLeft(), 1e9) * float64(time.Second)); left < 0 || left > rates.TimeToCatchUp {
			rates.TimeToCatchUp = left
		}
	}
	return rates, len(p.Topics) > 0
}

// FormatRate formats a number of records per second.
func FormatRate(perSecond float64) string {
	if perSecond >= 10 {
		return humanize.Number(int64(math.Round(perSecond))) + "/s"
	}
	return strconv.FormatFloat(perSecond, 'g', 2, 64) + "/s"
}
