package expiryservice

import (
	"fmt"

	"github.com/karstlog/karst/cluster/expiry"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Describe returns what this broker knows of the brokers' clocks and defaults.
func (s *Service) Describe() *kctlmsg.ExpiryStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.read()
	leap, atStart := s.state.UnconfirmedClockJump(now)
	skews, sure := s.state.ClockSkews()
	a := &kctlmsg.ExpiryStatus{
		AwaitingPeers: !s.state.ReadyToExpire(), ClockJumpMs: leap.Milliseconds(), JumpAtStartup: atStart,
		SkewMs: map[int32]int64{}, NoMajority: !sure,
	}
	for id, skew := range skews {
		if skew.Abs() > expiry.MaxClockSkew {
			a.SkewMs[int32(id)] = skew.Milliseconds()
		}
	}
	for _, d := range s.state.DefaultMismatches(s.o.Image(), now) {
		out := kctlmsg.DefaultSettingMismatch{
			Names: d.BrokerOptionNames(), AffectsDeletion: d.ControlsDeletion, Effective: d.Effective, ForMs: d.UnchangedFor.Milliseconds(),
			Values: map[int32]string{},
		}
		for id, value := range d.Values {
			out.Values[int32(id)] = value
		}
		for _, id := range d.Dynamic {
			out.Dynamic = append(out.Dynamic, int32(id))
		}
		for _, id := range d.Explicit {
			out.Explicit = append(out.Explicit, int32(id))
		}
		a.Mismatches = append(a.Mismatches, out)
	}
	return a
}

// warnings returns the lines for the broker's log. The text of each stays the same while its cause
// lasts, so it is logged only once.
func warnings(a *kctlmsg.ExpiryStatus) (lines []string) {
	switch {
	case a.ClockJumpMs == 0 || a.AwaitingPeers:
	case a.JumpAtStartup:
		lines = append(lines, "the broker is starting after a long downtime; in case its clock is wrong, it waits "+
			"five minutes before deleting the data that expired during the downtime")
	default:
		lines = append(lines, "the system clock jumped; time-based retention ignores the jump until the clock is "+
			"corrected, for at most 24 hours")
	}
	for id := range a.SkewMs {
		lines = append(lines, fmt.Sprintf("the clock of broker %d is out of sync with the other brokers", id))
	}
	for _, d := range a.Mismatches {
		lines = append(lines, "brokers have different values for "+d.Names[0]+"; run `kctl doctor` to see them")
	}
	return lines
}
