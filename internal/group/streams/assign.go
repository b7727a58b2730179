package streams

import (
	"cmp"
	"slices"
)

// AssignorName is the name of the only assignor.
const AssignorName = "sticky"

// candidate is a member as the assignor sees it.
type candidate struct {
	ClientInfo
	previous taskRoles // the member's previous target assignment

	process *process
	racks   []string // the member's values of the rack tags
	load    int
}

type process struct {
	members []*candidate
	load    int
}

// taskSlot is a task while it is being assigned.
type taskSlot struct {
	Task
	owner   *candidate   // the member that ran the task before
	warm    []*candidate // members that held the task's state before
	onDisk  []*candidate // members that reported local state of the task
	holders []*candidate // the result: the active one, then the standbys
}

// assignor places tasks by these rules, in this order of priority:
//  1. A process holds at most one replica (active or standby) of a task.
//  2. The members' numbers of stateful active tasks differ by at most one, and so do their numbers
//     of all active tasks.
//  3. The replicas of a task differ in as many rack tags as possible.
//  4. A task stays with its member, or else goes to a process that has its state.
type assignor struct {
	members []*candidate
	placed  int
}

// assign returns the targets of the members, in their order. counts is the number of tasks by subtopology.
func assign(t *Topology, counts map[string]int32, members []*candidate, standbys int, rackTags []string) []taskRoles {
	processes := map[string]*process{}
	for _, m := range members {
		m.process = cmp.Or(processes[m.ProcessID], &process{})
		m.process.members, processes[m.ProcessID] = append(m.process.members, m), m.process
		for _, key := range rackTags {
			m.racks = append(m.racks, m.tag(key))
		}
	}
	var stateful, stateless []*taskSlot
	for _, s := range t.Subtopologies {
		list := &stateless
		if len(s.Changelogs) > 0 {
			list = &stateful
		}
		for p := range counts[s.ID] {
			*list = append(*list, &taskSlot{Task: Task{s.ID, p}})
		}
	}
	a, all := &assignor{members: members}, slices.Concat(stateful, stateless)
	a.locateState(all)
	a.placeActive(stateful)
	a.placeActive(stateless)
	a.placeStandbys(stateful, min(standbys, len(processes)-1))
	return a.targets(all)
}

func (a *assignor) locateState(slots []*taskSlot) {
	byTask := make(map[Task]*taskSlot, len(slots))
	for _, s := range slots {
		byTask[s.Task] = s
	}
	for _, m := range a.members {
		for k, p := range m.previous.All() {
			if s := byTask[Task{k.subtopology, p}]; s != nil && k.input {
				s.owner = m
			} else if s != nil {
				s.warm = append(s.warm, m)
			}
		}
		for _, o := range m.Offsets {
			if s := byTask[o.Task]; s != nil && !slices.ContainsFunc(s.onDisk, m.sameProcess) {
				s.onDisk = append(s.onDisk, m)
			}
		}
	}
}

func (a *assignor) place(s *taskSlot, m *candidate) {
	s.holders = append(s.holders, m)
	m.load++
	m.process.load++
	a.placed++
}

func (m *candidate) sameProcess(other *candidate) bool { return m.process == other.process }

// byLoad orders members by their load, then by the load per member of their process.
func byLoad(a, b *candidate) int {
	return cmp.Or(a.load-b.load, a.process.load*len(b.process.members)-b.process.load*len(a.process.members))
}

// membersOfSameProcesses lists all members that run in the same processes as the given members.
func membersOfSameProcesses(members []*candidate) (all []*candidate) {
	for _, m := range members {
		all = append(all, m.process.members...)
	}
	return all
}

func (a *assignor) placeActive(slots []*taskSlot) {
	total := a.placed + len(slots)
	quota, extras := total/len(a.members), total%len(a.members) // extras members may have one more task
	for _, m := range a.members {
		extras -= max(m.load-quota, 0)
	}
	offer := func(s *taskSlot, to ...*candidate) {
		if len(s.holders) > 0 || len(to) == 0 {
			return
		}
		if m := slices.MinFunc(to, byLoad); m.load < quota || m.load == quota && extras > 0 {
			a.place(s, m)
			extras -= max(m.load-quota, 0)
		}
	}
	// In this order a member with too many tasks keeps some of each subtopology.
	for _, s := range slices.SortedStableFunc(slices.Values(slots), func(a, b *taskSlot) int { return cmp.Compare(a.Partition, b.Partition) }) {
		if s.owner != nil {
			offer(s, s.owner)
		}
	}
	for _, s := range slots {
		offer(s, s.warm...)
	}
	for _, s := range slots {
		offer(s, membersOfSameProcesses(s.warm)...)
		offer(s, membersOfSameProcesses(s.onDisk)...)
	}
	for _, s := range slots {
		offer(s, a.members...)
	}
}

// placeStandbys assigns the standby tasks. It first keeps existing standbys where their state is,
// so that new standbys do not use up those members' capacity.
func (a *assignor) placeStandbys(slots []*taskSlot, replicas int) {
	quota := (a.placed + replicas*len(slots) + len(a.members) - 1) / len(a.members)
	for _, onlyWarm := range []bool{true, false} {
		for _, s := range slots {
			for len(s.holders) <= replicas {
				m := a.bestStandby(s, quota)
				if onlyWarm && s.stateAffinity(m, quota) == 0 {
					break
				}
				a.place(s, m)
			}
		}
	}
}

func (a *assignor) bestStandby(s *taskSlot, quota int) (best *candidate) {
	var bestSpread, bestWarmth int
	for _, m := range a.members {
		if slices.ContainsFunc(s.holders, m.sameProcess) {
			continue
		}
		spread, stateAffinity := s.distinctRackTags(m), s.stateAffinity(m, quota)
		if best == nil || cmp.Or(spread-bestSpread, stateAffinity-bestWarmth, byLoad(best, m)) > 0 {
			best, bestSpread, bestWarmth = m, spread, stateAffinity
		}
	}
	return best
}

// distinctRackTags counts the rack tags in which a member differs from every member that holds the
// task.
func (s *taskSlot) distinctRackTags(m *candidate) (n int) {
	for i, rack := range m.racks {
		if rack != "" && !slices.ContainsFunc(s.holders, func(h *candidate) bool { return h.racks[i] == rack }) {
			n++
		}
	}
	return n
}

// stateAffinity ranks a member by how close it is to the task's state: 2 if it held the state, 1 if
// its process has the state, and otherwise 0. A member that has reached its quota gets 0.
func (s *taskSlot) stateAffinity(m *candidate, quota int) int {
	switch {
	case m.load >= quota:
		return 0
	case slices.Contains(s.warm, m):
		return 2
	case slices.ContainsFunc(s.warm, m.sameProcess), slices.ContainsFunc(s.onDisk, m.sameProcess):
		return 1
	}
	return 0
}

func (a *assignor) targets(slots []*taskSlot) []taskRoles {
	targets, of := make([]taskRoles, len(a.members)), map[*candidate]taskRoles{}
	for i, m := range a.members {
		targets[i] = taskRoles{}
		of[m] = targets[i]
	}
	for _, s := range slots {
		of[s.holders[0]].Add(inputRole(s.Subtopology), s.Partition)
		for _, m := range s.holders {
			of[m].Add(stateRole(s.Subtopology), s.Partition)
		}
	}
	return targets
}
