package storage

import "testing"

// Kafka puts no lower bound on this setting, and a ticker panics on a negative interval.
func TestNegativeCheckpointIntervalMeansTheDefault(t *testing.T) {
	negative, unset := DirsOptions{HighWatermarkInterval: -1}, DirsOptions{}
	negative.setDefaults()
	unset.setDefaults()
	if negative.HighWatermarkInterval != unset.HighWatermarkInterval {
		t.Errorf("got %v, want %v", negative.HighWatermarkInterval, unset.HighWatermarkInterval)
	}
}
