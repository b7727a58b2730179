package configload

import (
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// mount is a line of proc_pid_mountinfo(5).
type mount struct {
	point    string
	root     string // the directory of the file system that appears at point
	inMemory bool
}

// mounts are the mounts of this process, by mount point.
type mounts map[string]mount

var (
	mountEscapes = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)
	// Docker, Podman and containerd make such a volume for the image's /data if the user mounts none.
	anonymousVolume = lazyregexp.New(`/volumes/[0-9a-f]{64}(/|$)`)
)

func (in *input) readMounts() mounts {
	all := mounts{}
	table, _ := in.o.ReadFile("/proc/self/mountinfo") // without /proc no volume is detected
	for line := range strings.Lines(string(table)) {
		if fields := strings.Fields(line); len(fields) > 4 {
			point := mountEscapes.Replace(fields[4])
			all[point] = mount{point, fields[3], strings.Contains(line, " - tmpfs ")}
		}
	}
	return all
}

// of returns the mount that holds a directory.
func (all mounts) of(dir string) mount {
	for ; dir != path.Dir(dir); dir = path.Dir(dir) {
		if m, ok := all[dir]; ok {
			return m
		}
	}
	return mount{point: "/"}
}

// isForData reports whether a directory is on a volume that is meant for it. A mount on /tmp or
// /var/lib is scratch space.
func (all mounts) isForData(dir string) bool {
	return !slices.Contains([]string{"/", "/tmp", "/var/lib"}, all.of(dir).point)
}

// whyEphemeral returns why the data on this mount will not survive the container's replacement, or
// "".
func (m mount) whyEphemeral() string {
	switch {
	case m.point == "/":
		return "is on the container's own file system"
	case m.inMemory:
		return "is on an in-memory file system"
	case anonymousVolume().MatchString(m.root):
		return "is on an anonymous volume"
	}
	return ""
}

// checkVolumes warns of data that will not outlast the container, and of a volume that was mounted
// for data but gets none. It moves nothing, since the broker may have data already.
func (l *loader) checkVolumes(b *config.Broker) {
	if l.image == "" || l.o.ValidateOnly {
		return
	}
	all := l.readMounts()
	if len(all) == 0 {
		return
	}
	var problems []string
	used := map[mount]bool{}
	dirs := append(slices.Clone(b.LogDirs), b.Data)
	for i, dir := range dirs {
		dirs[i] = l.host.realPath(dir)
	}
	for _, dir := range dirs {
		m := all.of(dir)
		used[m] = true
		inAnother := m.point != dir && slices.Contains(dirs, path.Dir(dir))
		if why := m.whyEphemeral(); why != "" && !inAnother {
			problems = append(problems, dir+" "+why)
		}
	}
	var unused []string
	for _, dir := range slices.Concat(imageLogDirs, []string{"/var/lib/redpanda/data"}) {
		if m := all.of(dir); all.isForData(dir) && !used[m] && m.whyEphemeral() == "" {
			unused = append(unused, "the volume at "+m.point+" is not used")
		}
	}
	switch {
	case problems != nil:
		b.Ephemeral = "the data will be lost when this container is removed: " + strings.Join(append(problems, unused...), "; ")
		l.warn(b.Ephemeral+"; to keep the data, put it on a named volume", "log.dirs")
	case unused != nil:
		l.warn(strings.Join(unused, "; ")+"; records are stored in "+strings.Join(b.LogDirs, ","), "log.dirs")
	}
}

// realPath returns the absolute path of a directory without symbolic links. The directory need not
// exist yet.
func realPath(dir string) string {
	dir, _ = filepath.Abs(dir) // without a working directory, startup fails anyway
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		return resolved
	}
	if dir == "" || dir == filepath.Dir(dir) {
		return dir
	}
	return filepath.Join(realPath(filepath.Dir(dir)), filepath.Base(dir))
}
