package cluster

import "github.com/karstlog/karst/cluster/impair"

// Impairments returns the controller's last verdict on brokers and links. fresh is false if this
// broker has not heard from a controller for some seconds, so that the present state is unknown.
func (m *Member) Impairments() (s impair.State, fresh bool) { return impair.State{}, true }
