package packaging

import (
	"fmt"
	"regexp"
	"strings"
	"syscall"
	"testing"
)

// clone is a fresh copy of the project on a machine where all ports are free.
type clone struct {
	*machine
	dir string
	env string // commands that set variables in each terminal
}

const consoleLine = "or open the console: http://127.0.0.1:9644/\n"

func newClone(t *testing.T) clone {
	run(t, "go", "build", "-C", "..", "./...") // fills the caches: the machine has no network, and its commands have a deadline
	return clone{machine: newNetwork(t).host, dir: copyTree(t)}
}

func (c clone) runLine(line string) string {
	c.net.t.Helper()
	return c.sh("cd " + c.dir + "; " + c.env + line)
}

// build is like runLine but has no deadline, for a line that compiles code.
func (c clone) build(line string) string {
	c.net.t.Helper()
	return run(c.net.t, c.shell("cd "+c.dir+"; "+c.env+line)...)
}

// serve starts a long-running command line, and returns the indented lines that it prints below the
// heading.
func (c clone) serve(line, heading, last string) (*process, []string) {
	p := background(c.net.t, line, c.shell("cd "+c.dir+"; unset KCTL; "+c.env+line)...)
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

func TestCommandsPrintedByMakeRunWork(t *testing.T) {
	t.Parallel()
	c := newClone(t)
	p, lines := c.serve("make run", "next:", consoleLine)
	if out := p.output(); !strings.Contains(out, "some minutes") || !strings.HasSuffix(out, consoleLine) {
		t.Errorf("want a word on the first build, and the console's address at the end:\n%s", out)
	}
	contains(t, c.runLine(strings.Join(lines, "\n")), "hello")
	c.awaitBrokers("127.0.0.1:9092")
	c.interrupt(p)
}

func TestCommandsPrintedByMakeClusterWork(t *testing.T) {
	t.Parallel()
	c := newClone(t)
	p, lines := c.serve("make cluster", "no record is lost:", "Ctrl-C")
	c.awaitBrokers("127.0.0.1:9092", "127.0.0.1:9192", "127.0.0.1:9292")
	c.showsConsole(p.output())
	var counts []string
	for _, line := range lines {
		out := c.runLine(line)
		if strings.Contains(line, "wc -l") {
			counts = append(counts, out)
		}
	}
	if fmt.Sprint(counts) != "[1000 1000]" {
		t.Errorf("records before and after the kill: %v", counts)
	}
	c.awaitBrokers("127.0.0.1:9092", "127.0.0.1:9292")
	c.interrupt(p)
}

var codeBlock = regexp.MustCompile("(?s)```(\\w*)\n(.*?)\n```")

// manualBlock returns the code block of docs/install.md that begins with a text.
func manualBlock(t *testing.T, beginning string) string {
	t.Helper()
	for _, block := range codeBlock.FindAllStringSubmatch(read(t, "../docs/install.md"), -1) {
		if strings.HasPrefix(block[2], beginning) {
			return block[2]
		}
	}
	t.Fatalf("the manual has no block that begins with %q", beginning)
	return ""
}

// TestReadme runs every line of the README's code blocks, in order.
func TestReadme(t *testing.T) {
	t.Parallel()
	c := newClone(t)
	c.env = fmt.Sprintf("export GOMODCACHE=%s GOPATH=%s; unset GOBIN; ", run(t, "go", "env", "GOMODCACHE"), t.TempDir())
	var broker *process
	var printed strings.Builder
	machines := map[string]string{}
	readme, host := read(t, "../README.md"), regexp.MustCompile(`--listen (k\d):`)
	for _, block := range codeBlock.FindAllStringSubmatch(readme, -1) {
		_, below, _ := strings.Cut(readme, block[0])
		for line := range strings.SplitSeq(block[2], "\n") {
			switch command := strings.TrimSpace(line); {
			case strings.HasPrefix(command, "export "):
				c.env += command + "; "
			case strings.HasPrefix(command, "go install"):
				c.build(line)
			case host.MatchString(command):
				machines[host.FindStringSubmatch(command)[1]] = line
			case command == "kctl serve":
				broker = background(t, line, c.shell("cd "+c.dir+"; "+c.env+line)...)
				broker.waitForOutput("ready in")
				c.showsConsole(below)
			case command == "make test": // `.ci/long laptop` runs it
				c.runLine(command + " --dry-run")
			default:
				printed.WriteString(c.runLine(line) + "\n")
			}
		}
	}
	if want := "\nhello\nhello\n"; printed.String() != want {
		t.Errorf("the first record's commands printed %q, want %q", &printed, want)
	}
	c.interrupt(broker)
	c.formsCluster(machines)
}

func TestGoTestExampleInTheManual(t *testing.T) {
	t.Parallel()
	c := newClone(t)
	write(t, c.dir+"/orders/orders_test.go", manualBlock(t, "package orders"))
	contains(t, c.build("go test -v ./orders"), "--- PASS")
}

// showsConsole checks that the first URL in a text is that of the console.
func (c clone) showsConsole(text string) {
	c.net.t.Helper()
	url := regexp.MustCompile(`http://[^\s>]+`).FindString(text)
	contains(c.net.t, c.sh("curl -fsS --noproxy '*' "+url), "Overview")
}

// formsCluster runs a line on each named machine. As on Debian and Ubuntu, a machine's own name is
// 127.0.1.1 in its hosts file.
func (c clone) formsCluster(lines map[string]string) {
	t := c.net.t
	machines := map[string]*machine{}
	for name := range lines {
		machines[name] = c.net.attach(name)
	}
	for name, m := range machines {
		dir := t.TempDir()
		write(t, dir+"/hosts", strings.Replace(read(t, c.net.dir+"/hosts"), m.ip+" ", "127.0.1.1 ", 1))
		background(t, name, m.shell("cd "+dir+"; mount --bind hosts /etc/hosts; "+c.env+lines[name])...)
	}
	client := c.net.attach("client")
	client.awaitBrokers("k1:9092", "k2:9092", "k3:9092")
	client.produce("k1:9092", "one")
	client.requireRecords("k3:9092", "one")
}
