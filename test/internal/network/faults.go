package network

import (
	"fmt"
	"strings"
	"testing"
)

// Fault is what happens to packets in transit, written as the end of an nft rule. The rules are
// installed in the hub, with one table for each sender, because a sender's own firewall would
// return an error to it for each dropped packet.
type Fault string

// The faults without a parameter.
const (
	FaultDropAll  Fault = "drop"
	FaultWrongMTU Fault = "ip length > 1400 drop"
	// FaultDropOutgoing drops the TCP connections that the sender has opened, which it recognizes
	// by their ephemeral ports.
	FaultDropOutgoing Fault = "tcp sport >= 32768 drop"
)

// DropPort drops packets to a TCP port.
func DropPort(port int) Fault { return Fault(fmt.Sprintf("tcp dport %d drop", port)) }

// RejectPort responds to packets to a TCP port with a reset.
func RejectPort(port int) Fault {
	return Fault(fmt.Sprintf("tcp dport %d reject with tcp reset", port))
}

// DropPercent drops packets at random.
func DropPercent(percent int) Fault {
	return Fault(fmt.Sprintf("numgen random mod 100 < %d drop", percent))
}

// ApplyOneWay applies the fault to what some hosts send to others.
func (f Fault) ApplyOneWay(t testing.TB, from, to []int) {
	t.Helper()
	runInHub(t, "nft", f.rules(from, to))
}

// ApplyBetween applies the fault in both directions.
func (f Fault) ApplyBetween(t testing.TB, a, b []int) {
	t.Helper()
	runInHub(t, "nft", f.rules(a, b)+f.rules(b, a))
}

func (f Fault) rules(from, to []int) (rules string) {
	for _, host := range from {
		rules += ingress(port(host), port(host), 0, matchDestination(to...)+string(f))
	}
	return rules
}

// ingress returns the commands that add a rule for what the hub receives on a device.
func ingress(table, device string, priority int, rule string) string {
	return fmt.Sprintf("add table netdev %[1]s; "+
		"add chain netdev %[1]s %[2]s { type filter hook ingress device %[2]s priority %[3]d; }; "+
		"add rule netdev %[1]s %[2]s %[4]s; ", table, device, priority, rule)
}

func matchDestination(hosts ...int) string {
	var addresses []string
	for _, host := range hosts {
		addresses = append(addresses, address(host))
	}
	return "ip daddr { " + strings.Join(addresses, ", ") + " } "
}

// CutOneWay drops the packets from one host to another.
func CutOneWay(t testing.TB, from, to int) {
	t.Helper()
	FaultDropAll.ApplyOneWay(t, []int{from}, []int{to})
}

// Partition drops all packets between two sets of hosts.
func Partition(t testing.TB, a, b []int) {
	t.Helper()
	if len(a) > 0 && len(b) > 0 {
		FaultDropAll.ApplyBetween(t, a, b)
	}
}

// IsolateFromClients drops all packets between the hosts and the hub, where the clients run.
func IsolateFromClients(t testing.TB, hosts ...int) {
	t.Helper()
	rules := ""
	for _, host := range hosts {
		rules += ingress(port(host), port(host), 0, "ip daddr "+HubAddress+" drop") + fmt.Sprintf("add table bridge %[1]s; "+
			"add chain bridge %[1]s leaving { type filter hook output priority 0; }; "+
			"add rule bridge %[1]s leaving %[2]s drop; ", port(host), matchDestination(host))
	}
	runInHub(t, "nft", rules)
}

// Heal removes the faults on the packets that these hosts send, and undoes IsolateFromClients for
// them. Without hosts, it removes all faults.
func Heal(t testing.TB, hosts ...int) {
	t.Helper()
	rules := ""
	if len(hosts) == 0 {
		rules = "flush ruleset"
	}
	for _, host := range hosts {
		rules += remove("netdev "+port(host)) + remove("bridge "+port(host))
	}
	runInHub(t, "nft", rules)
}

// remove returns the commands that delete a table, if there is one.
func remove(table string) string { return "add table " + table + "; delete table " + table + "; " }

// LimitBandwidth limits the inbound bandwidth of a host from AddHost, with a queue of 50 ms.
func LimitBandwidth(t testing.TB, host, megabits int) {
	t.Helper()
	runInHub(t, "tc", "qdisc", "replace", "dev", port(host), "root", "tbf", "rate", fmt.Sprint(megabits, "mbit"),
		"burst", "128kb", "latency", "50ms")
}
