package kctlmsg

import "time"

// NotifyTest makes a broker send a test message to its webhook.
var NotifyTest = Method[Empty, NotifyTestResponse]{NotifyTestKey}

const (
	// NotifyTestKey is the API key of NotifyTest.
	NotifyTestKey = 10081
	// NotifyTestTimeout is how long the broker waits for the receiver.
	NotifyTestTimeout = 8 * time.Second
)

// NotifyTestResponse is the answer to NotifyTest. Without a Failure, the receiver has taken the message.
type NotifyTestResponse struct {
	Failure
	ID string `json:"id,omitempty"` // of the message; empty if none was sent
}

// NotifyConfig says which addresses for notifications a broker has. The addresses themselves are secrets.
type NotifyConfig struct {
	Webhook   bool `json:"webhook"`
	Heartbeat bool `json:"heartbeat"`
	// NoMetrics says that the broker has no HTTP port to scrape.
	NoMetrics bool `json:"no_metrics,omitempty"`
}
