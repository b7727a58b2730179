package balance

import (
	"strings"
	"time"

	"github.com/karstlog/karst/config"
)

// settings are the broker options that automatic balancing reads.
type settings struct {
	interval time.Duration
	dead     time.Duration // after which the replicas of a dead broker are replaced; negative: never
	lingers  time.Duration // for which a removed replica stays on its disk
	rate     int64         // bytes per second
}

// IsOn reports whether karst.balance is auto.
func IsOn(l config.Layers) bool {
	v, _ := l.BrokerValue("karst.balance")
	return strings.EqualFold(strings.TrimSpace(v.Value), "auto")
}

func settingsOf(l config.Layers) settings {
	return settings{
		interval: l.BrokerDuration("karst.balance.interval.ms"),
		dead:     l.BrokerDuration("karst.balance.dead.ms"),
		lingers:  l.BrokerDuration("log.segment.delete.delay.ms"),
		rate:     l.BrokerInt("karst.balance.throttle.bytes"),
	}
}
