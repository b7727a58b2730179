package config

import (
	"cmp"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// The settings for the URLs of the alert webhook and of the heartbeat.
const (
	NotifyURLKey    = "karst.notify.url"
	HeartbeatURLKey = "karst.notify.heartbeat.url"
)

// AcceptedFindingsKey is the setting that lists the findings whose warnings are silenced.
const AcceptedFindingsKey = "karst.findings.accepted"

// Notify configures alerts about findings. Both URLs are secrets.
type Notify struct {
	URL          string        // karst.notify.url
	HeartbeatURL string        // karst.notify.heartbeat.url
	After        time.Duration // karst.notify.after.ms
}

// HasURL reports whether a webhook or heartbeat URL is set.
func (n Notify) HasURL() bool { return n.URL != "" || n.HeartbeatURL != "" }

func (p *parser) notify() Notify {
	return Notify{p.secretURL(NotifyURLKey), p.secretURL(HeartbeatURLKey), p.duration("karst.notify.after.ms")}
}

func (p *parser) secretURL(name string) string {
	text := strings.TrimSpace(p.string(name))
	if text != "" && !isOneHTTPURL(text) {
		p.fail(&ValueError{
			Name: name, Sensitive: true,
			Reason: "Expected a single URL that starts with https:// or http://, without quotes, spaces or ${...}",
		})
	}
	return text
}

func isOneHTTPURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil || strings.ContainsAny(text, ` "`) || strings.Contains(text, "${") ||
		strings.Contains(u.Host+u.Path, ",http") {
		return false
	}
	port, err := strconv.ParseUint(cmp.Or(u.Port(), "80"), 10, 16)
	return err == nil && port > 0 && u.Hostname() != "" && (u.Scheme == "https" || u.Scheme == "http")
}
