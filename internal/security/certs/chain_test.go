package certs

import (
	"crypto/x509"
	"testing"
	"time"
)

func TestRenewalWarningComesAfterAutomaticRenewalIsDue(t *testing.T) {
	for lifetime, want := range map[time.Duration]time.Duration{
		day: 72 * time.Minute, 30 * day: 36 * time.Hour, 44 * day: 11 * day, 90 * day: 14 * day, 365 * day: 30 * day,
	} {
		if got := RenewalLeadTime(&x509.Certificate{NotAfter: time.Time{}.Add(lifetime)}); got != want {
			t.Errorf("a life of %v: %v, want %v", lifetime, got, want)
		}
	}
}
