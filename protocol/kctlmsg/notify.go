package kctlmsg

import "time"

// SendTestNotification makes a broker send a test message to its webhook.
var SendTestNotification = Method[EmptyRequest, SendTestNotificationResponse]{SendTestNotificationKey}

const (
	// SendTestNotificationKey is the API key of SendTestNotification.
	SendTestNotificationKey = 10081
	// SendTestNotificationTimeout is how long the broker waits for the receiver.
	SendTestNotificationTimeout = 8 * time.Second
)

// SendTestNotificationResponse is the response to SendTestNotification. Without a Failure, the
// receiver has accepted the message.
type SendTestNotificationResponse struct {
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
