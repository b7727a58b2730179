package vfs

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
)

// KillProcess simulates kill -9: open files and locks become invalid, and everything that was
// written remains.
func (m *Mem) KillProcess() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.invalidateOpenFilesLocked()
}

// PowerLoss simulates a power loss. It keeps or loses each unsynced page and directory change,
// according to the seed. Open files and locks become invalid. Everything that survives counts as
// synced.
func (m *Mem) PowerLoss() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.losePowerLocked(survivalChooser{m.mu.rng, []float64{0, 0.5, 0.5, 0.9, 1}[m.mu.rng.IntN(5)]})
}

// LoseUnsyncedData simulates a power loss in which all unsynced data is lost.
func (m *Mem) LoseUnsyncedData() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.losePowerLocked(survivalChooser{m.mu.rng, 0})
}

// BootID returns the boot id of the machine that a Mem simulates, which changes with each power
// loss. It is empty for other file systems.
func BootID(fsys FS) string {
	switch f := fsys.(type) {
	case *Mem:
		return fmt.Sprint("boot-", f.boots.Load())
	case *Faulty:
		return BootID(f.inner)
	}
	return ""
}

// survivalChooser decides which unsynced data survives a power loss: each item with probability p.
type survivalChooser struct {
	rng *rand.Rand
	p   float64
}

func (k survivalChooser) keeps() bool { return k.p > 0 && k.rng.Float64() < k.p }

func (m *Mem) invalidateOpenFilesLocked() {
	m.generation.Add(1)
	clear(m.mu.locks)
}

func (m *Mem) losePowerLocked(k survivalChooser) {
	m.boots.Add(1)
	m.invalidateOpenFilesLocked()
	var changes []*dirChange
	m.mu.root.collectChanges(map[*memDir]bool{}, &changes)
	slices.SortFunc(changes, func(a, b *dirChange) int { return a.seq - b.seq })
	for _, c := range changes {
		if !c.done && k.keeps() {
			c.apply()
		}
	}
	inodes := map[*inode]*inode{}
	m.mu.root = m.mu.root.survivingTree(k, inodes)
	used := int64(0)
	for _, i := range inodes {
		used += i.size
	}
	m.used.Store(used)
}

func (d *memDir) collectChanges(seen map[*memDir]bool, out *[]*dirChange) {
	if seen[d] {
		return
	}
	seen[d] = true
	*out = append(*out, d.pending...)
	for _, entries := range []map[string]memNode{d.entries, d.durable} {
		for _, n := range entries {
			if sub, ok := n.(*memDir); ok {
				sub.collectChanges(seen, out)
			}
		}
	}
	for _, c := range d.pending { // a directory that was created and then removed, or moved
		for _, p := range c.parts {
			if sub, ok := p.node.(*memDir); ok {
				sub.collectChanges(seen, out)
			}
		}
	}
}

// survivingTree copies the durable tree, so that files opened before the power loss cannot change
// it.
func (d *memDir) survivingTree(k survivalChooser, inodes map[*inode]*inode) *memDir {
	n := newMemDir(d.modTime)
	for _, name := range slices.Sorted(maps.Keys(d.durable)) {
		switch node := d.durable[name].(type) {
		case *memDir:
			n.entries[name] = node.survivingTree(k, inodes)
		case *inode:
			if inodes[node] == nil {
				inodes[node] = node.afterPowerLoss(k)
			}
			n.entries[name] = inodes[node]
		}
	}
	n.durable = maps.Clone(n.entries)
	return n
}
