// Package promutil registers and unregisters the Prometheus collectors of a component. A nil
// registry means that the component's metrics are not exported.
package promutil

import "github.com/prometheus/client_golang/prometheus"

// Register adds the collectors to r. It stops at the first collector that r rejects.
func Register(r prometheus.Registerer, collectors ...prometheus.Collector) error {
	if r == nil {
		return nil
	}
	for _, c := range collectors {
		if err := r.Register(c); err != nil {
			return err
		}
	}
	return nil
}

// Unregister removes the collectors from r.
func Unregister(r prometheus.Registerer, collectors ...prometheus.Collector) {
	if r == nil {
		return
	}
	for _, c := range collectors {
		r.Unregister(c)
	}
}
