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
	NotifyURL    = "karst.notify.url"
	HeartbeatURL = "karst.notify.heartbeat.url"
)

// AcceptedFindings is the setting that lists the findings whose warnings are silenced.
const AcceptedFindings = "karst.findings.accepted"

// Notify configures alerts about findings. Both URLs are secrets.
type Notify struct {
	URL          string        // karst.notify.url
	HeartbeatURL string        // karst.notify.heartbeat.url
	After        time.Duration // karst.notify.after.ms
}

// HasAddress reports whether a webhook or heartbeat URL is set.
func (n Notify) HasAddress() bool { return n.URL != "" || n.HeartbeatURL != "" }

func (p *parser) notify() Notify {
	return Notify{p.secretURL(NotifyURL), p.secretURL(HeartbeatURL), p.duration("karst.notify.after.ms")}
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
