package packaging

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

// clone is a fresh copy of the project on a machine where all ports are free.
type clone struct {
	*machine
	dir string
}

func newClone(t *testing.T) clone {
	run(t, "go", "build", "-C", "..", "./...") // fills the caches: the machine has no network, and its commands have a deadline
	return clone{newNetwork(t).host, copyTree(t)}
}

func (c clone) typed(line string) string {
	c.net.t.Helper()
	return c.sh("cd " + c.dir + "; " + line)
}

// serve types a line that goes on running, and returns the indented lines that it prints below the heading.
func (c clone) serve(line, heading, last string) (*process, []string) {
	p := background(c.net.t, line, c.shell(fmt.Sprintf("cd %s; unset KCTL; %s", c.dir, line))...)
	p.waitForOutput(last)
	block := regexp.MustCompile(heading + `\n((?:  .*\n)+)`).FindStringSubmatch(p.output())
	if block == nil {
		c.net.t.Fatalf("no lines below %q", heading)
	}
	return p, strings.Split(strings.TrimSpace(block[1]), "\n")
}

// interrupt presses Ctrl-C and waits until no process is left.
func (c clone) interrupt(p *process) {
	p.signal(syscall.SIGINT)
	eventually(c.net.t, func() error {
		if left := c.pids(); len(left) > 0 {
			return fmt.Errorf("processes %v are left", left)
		}
		return nil
	})
}

func TestMakeRunAdvice(t *testing.T) {
	t.Parallel()
	c := newClone(t)
	p, lines := c.serve("make run", "next:", "--exit")
	contains(t, c.typed(strings.Join(lines, "\n")), "hello")
	c.sees("127.0.0.1:9092")
	c.interrupt(p)
}

func TestMakeClusterAdvice(t *testing.T) {
	t.Parallel()
	c := newClone(t)
	p, lines := c.serve("make cluster", "in another terminal:", "Ctrl-C")
	c.sees("127.0.0.1:9092", "127.0.0.1:9192", "127.0.0.1:9292")
	var counts []string
	for _, line := range lines {
		if out := c.typed(line); strings.Contains(line, "wc -l") {
			counts = append(counts, out)
		}
	}
	if fmt.Sprint(counts) != "[1000 1000]" {
		t.Errorf("records before and after the kill: %v", counts)
	}
	c.sees("127.0.0.1:9092", "127.0.0.1:9292")
	c.interrupt(p)
}

// TestReadme types every line of the README's code blocks.
func TestReadme(t *testing.T) {
	t.Parallel()
	c := newClone(t)
	machines := services{}
	var said strings.Builder
	for _, block := range regexp.MustCompile("(?s)```(\\w*)\n(.*?)\n```").FindAllStringSubmatch(read(t, "../README.md"), -1) {
		if block[1] == "go" {
			write(t, c.dir+"/orders/orders_test.go", "package orders\n"+block[2])
			contains(t, c.typed("go test -v ./orders"), "--- PASS")
			continue
		}
		for line := range strings.SplitSeq(block[2], "\n") {
			command, comment, _ := strings.Cut(line, "#")
			switch command = strings.TrimSpace(command); {
			case command == "make run":
				c.serve(line, "next:", "--exit")
			case command == "make test", command == "make cluster": // run by .ci/run and by TestMakeClusterAdvice
				c.typed(command + " --dry-run")
			case command == "docker compose up": // run by TestProjectComposeFile
				_, err := os.Stat(c.dir + "/docker-compose.yml")
				check(t, err)
			case strings.HasPrefix(comment, " on k"):
				machines[comment[len(" on "):]] = service{
					Image: hostImage, Command: words{"/bin/sh", "-c", "cd /home; " + line},
					Volumes: []string{"/usr:/usr:ro", c.dir + "/bin:/home/bin:ro"},
				}
			default:
				said.WriteString(c.typed(line) + "\n")
			}
		}
	}
	contains(t, said.String(), "hello\n", `"value":"1000"`)
	newProject(t, machines).up().client.sees("k1:9092", "k2:9092", "k3:9092")
}
