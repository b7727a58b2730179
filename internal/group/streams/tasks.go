package streams

import (
	"maps"
	"slices"

	"github.com/karstlog/karst/internal/group/codec"
	"github.com/karstlog/karst/internal/group/membership"
)

// Task is one partition of a subtopology.
type Task struct {
	Subtopology string
	Partition   int32
}

// Tasks holds partitions by subtopology.
type Tasks = membership.PartitionSet[string]

// Assignment holds the tasks of one member. Karst never assigns warm-up tasks, and treats those
// that it reads as standby tasks.
type Assignment struct{ Active, Standby Tasks }

// taskRole is the key under which the membership.Tracker tracks tasks. A standby task needs the
// task's local state, which one member per process may hold. An active task also needs the task's
// input, which one member of the group may hold. A task that changes its role thus keeps its state
// open: a promoted standby does not restore from the beginning.
type taskRole struct {
	subtopology string
	input       bool
}

type taskRoles = membership.PartitionSet[taskRole]

func inputRole(subtopology string) taskRole { return taskRole{subtopology, true} }
func stateRole(subtopology string) taskRole { return taskRole{subtopology, false} }

// taskRoles converts an assignment to the form that the membership.Tracker uses. It returns nil for
// a nil assignment.
func (a *Assignment) taskRoles() taskRoles {
	if a == nil {
		return nil
	}
	c := taskRoles{}
	for id, partitions := range a.Active {
		c.Add(inputRole(id), partitions...)
		c.Add(stateRole(id), partitions...)
	}
	for id, partitions := range a.Standby {
		c.Add(stateRole(id), partitions...)
	}
	return c
}

func assignmentOf(c taskRoles) Assignment {
	a := Assignment{Tasks{}, Tasks{}}
	for k, p := range c.All() {
		if k.input {
			a.Active.Add(k.subtopology, p)
		} else if !c.Has(inputRole(k.subtopology), p) {
			a.Standby.Add(k.subtopology, p)
		}
	}
	return a
}

// epochs are the member epochs at which a member was given its tasks.
type epochs = *membership.AssignmentEpochs[taskRole]

// appendTaskRoles writes the lists of active, standby and warm-up tasks. Unless since is nil,
// active tasks carry their epochs.
func appendTaskRoles(w codec.Writer, c taskRoles, since epochs) codec.Writer {
	a := assignmentOf(c)
	return appendTasks(appendTasks(w, a.Active, since), a.Standby, nil).ArrayLen(0)
}

func appendTasks(w codec.Writer, tasks Tasks, since epochs) codec.Writer {
	w = w.ArrayLen(len(tasks))
	for _, id := range slices.Sorted(maps.Keys(tasks)) {
		var tag codec.Writer
		if since != nil {
			tag = tag.ArrayLen(len(tasks[id]))
			for _, p := range tasks[id] {
				tag = tag.Int32(since.Get(membership.PartitionKey[taskRole]{Key: inputRole(id), Partition: p}))
			}
		}
		w = w.String(id).Int32s(tasks[id]).TaggedFields(tag)
	}
	return w
}

func readTaskRoles(r *codec.Reader, since epochs) taskRoles {
	a := Assignment{Tasks{}, Tasks{}}
	readTasks(r, a.Active, since)
	readTasks(r, a.Standby, nil)
	readTasks(r, a.Standby, nil)
	return a.taskRoles()
}

func readTasks(r *codec.Reader, into Tasks, since epochs) {
	for range r.ArrayLen(3) {
		id, partitions := r.String(), r.Int32s()
		into.Add(id, partitions...)
		r.TaggedFields(func(tag uint64, data []byte) {
			granted := codec.NewTaggedFieldReader(data).Int32s()
			if tag != 0 || since == nil || len(granted) != len(partitions) {
				return
			}
			for i, p := range partitions {
				since.Set(membership.PartitionKey[taskRole]{Key: inputRole(id), Partition: p}, granted[i])
			}
		})
	}
}
