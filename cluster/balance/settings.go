package balance

import (
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/config"
)

// settings are the options that begin with karst.balance.
type settings struct {
	interval time.Duration
	dead     time.Duration // negative: never
	lingers  time.Duration // for which a removed replica stays on its disk
	rate     int64         // bytes per second
}

// IsOn reports whether karst.balance is auto.
func IsOn(l config.Layers) bool {
	v, _ := l.BrokerValue("karst.balance")
	return strings.EqualFold(strings.TrimSpace(v.Value), "auto")
}

func settingsOf(l config.Layers) settings {
	number := func(name string) int64 {
		v, _ := l.BrokerValue(name)
		n, err := strconv.ParseInt(strings.TrimSpace(v.Value), 10, 64)
		if err != nil { // an earlier release stored it unchecked, as a name that it did not know
			v, _ = new(config.Layers).BrokerValue(name)
			n, _ = strconv.ParseInt(v.Value, 10, 64)
		}
		return n
	}
	duration := func(name string) time.Duration {
		const longest = 100 * 365 * 24 * time.Hour // more would overflow
		return time.Duration(min(number(name), longest.Milliseconds())) * time.Millisecond
	}
	return settings{
		interval: duration("karst.balance.interval.ms"), dead: duration("karst.balance.dead.ms"),
		lingers: duration("log.segment.delete.delay.ms"), rate: number("karst.balance.throttle.bytes"),
	}
}
