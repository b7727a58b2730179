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

// NotifyTestResponse is the response to NotifyTest. Without a Failure, the receiver has accepted
// the message.
type NotifyTestResponse struct {
	Failure
	ID string `json:"id,omitempty"` // of the message; empty if none was sent
}

// NotifyConfig reports which notification URLs a broker has configured. The URLs themselves are
// secrets.
type NotifyConfig struct {
	Webhook   bool `json:"webhook"`
	Heartbeat bool `json:"heartbeat"`
	// NoMetrics indicates that the broker has no HTTP port to scrape.
	NoMetrics bool `json:"no_metrics,omitempty"`
}
