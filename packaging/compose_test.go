package packaging

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// project runs the services of a compose file as `docker compose` would, with buildah.
type project struct {
	*network
	client     *machine // on the containers' network
	containers map[string]*container
}

type container struct {
	service
	*machine
	*process // nil while it is down
	name     string
	id, root string // buildah's name for it, and its root directory
	config   imageConfig
	flags    []string // of buildah run
}

// newProject makes the network and starts nothing.
func newProject(t *testing.T, all services) *project {
	buildImages(t)
	p := &project{network: newNetwork(t), containers: map[string]*container{}}
	p.client = p.attach("client")
	for i, name := range slices.Sorted(maps.Keys(all)) {
		c := &container{service: all[name], name: name}
		c.Hostname = cmp.Or(c.Hostname, fmt.Sprintf("5f0c3a9be7%02x", i))
		c.machine = p.attach(name, c.Hostname)
		for _, ports := range c.Ports {
			c.publish(ports)
		}
		p.containers[name] = c
	}
	return p
}

// up starts the services that are down, each after those that it depends on.
func (p *project) up() *project {
	for name := range p.containers {
		p.start(name)
	}
	return p
}

func (p *project) start(name string) *container {
	c := p.containers[name]
	if c.process != nil {
		return c
	}
	for other, on := range c.DependsOn {
		dependency := p.start(other)
		switch on.Condition {
		case "service_healthy":
			dependency.waitHealthy()
		case "service_completed_successfully":
			dependency.requireSuccess()
		}
	}
	p.create(c)
	entrypoint, command := c.config.Entrypoint, c.config.Cmd
	if c.Entrypoint != nil {
		entrypoint, command = c.Entrypoint, nil
	}
	if c.Command != nil {
		command = c.Command
	}
	c.process = background(p.t, name, c.exec(slices.Concat(entrypoint, command)...)...)
	// Two runs of buildah must not create the container's mount points at the same time, so exec has to wait.
	eventually(p.t, func() error {
		if len(c.programs()) == 0 && !c.ended() {
			return fmt.Errorf("%s does not start", name)
		}
		return nil
	})
	return c
}

// create gives the service a new container. Only named volumes and bind mounts survive the
// container's removal.
func (p *project) create(c *container) {
	t := p.t
	id := run(t, buildah("from", "--pull-never", "--dns", "none", "--http-proxy=false", "--name", fmt.Sprint("c", namespaces.Add(1)), c.Image)...)
	t.Cleanup(func() {
		c.signalAll(syscall.SIGKILL)
		run(t, buildah("rm", id)...)
	})
	c.id, c.root, c.config = id, run(t, buildah("mount", id)...), inspect(t, c.Image)
	c.flags = []string{"run", "--no-hosts", "--hostname", c.Hostname, "-v", p.dir + "/hosts:/etc/hosts", "-v", p.dir + "/resolv.conf:/etc/resolv.conf"}
	if c.User != "" {
		c.flags = append(c.flags, "--user", c.User)
	}
	for name, value := range c.Environment {
		c.flags = append(c.flags, "--env", name+"="+value)
	}
	volumes := map[string]string{}
	for target := range c.config.Volumes {
		run(t, buildah("config", "--volume", target+"-", id)...) // or buildah may mount a directory of its own instead
		volumes[target] = id + filepath.Base(target) + ":" + target
	}
	for _, v := range c.Volumes {
		volumes[strings.Split(v, ":")[1]] = v
	}
	for target, v := range volumes {
		source, rest, _ := strings.Cut(v, ":")
		if !filepath.IsAbs(source) {
			source = p.volume(source)
			// A new volume is a copy of the image's directory, if there is one.
			run(t, "sh", "-c", `[ -e "$1" ] || cp -a "$0" "$1" || mkdir "$1"`, filepath.Join(c.root, target), source)
		}
		c.flags = append(c.flags, "-v", source+":"+rest)
	}
}

func (p *project) volume(name string) string { return filepath.Join(p.dir, "volume-"+name) }

// down stops all services with SIGTERM. Each must end with status 0.
func (p *project) down() *project {
	for _, c := range p.containers {
		c.signalAll(syscall.SIGTERM)
	}
	for _, c := range p.containers {
		c.requireSuccess()
		c.process = nil
	}
	return p
}

// exec returns the command that runs a program in the container.
func (c *container) exec(argv ...string) []string {
	return c.enter(buildah(slices.Concat(c.flags, []string{c.id, "--"}, argv)...)...)
}

// programs returns the PIDs of the container's processes, excluding the processes that launch them.
func (c *container) programs() []int {
	return slices.DeleteFunc(c.pids(), func(pid int) bool {
		exe, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid))
		name := filepath.Base(exe)
		return err != nil || name == "nsenter" || name == "env" || strings.Contains(name, "buildah")
	})
}

func (c *container) signalAll(sig syscall.Signal) {
	for _, pid := range c.programs() {
		_ = syscall.Kill(pid, sig) // it may have just exited
	}
}

func (c *container) requireSuccess() {
	c.t.Helper()
	if status := c.wait(); status != 0 {
		c.t.Fatalf("%s ended with status %d", c.name, status)
	}
}

func (c *container) waitHealthy() {
	c.t.Helper()
	test := c.Healthcheck.Test
	if test == nil {
		test = c.config.Healthcheck.Test
	}
	argv := test[1:]
	if test[0] == "CMD-SHELL" {
		argv = []string{"/bin/sh", "-c", test[1]}
	}
	c.until(func() error {
		_, err := try(c.exec(argv...)...)
		return err
	})
}
