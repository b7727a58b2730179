package sim

import "time"

// network connects the hosts. A broker's host is its id, and clients are numbered from clientHost
// up.
type network struct {
	w      *World
	cut    map[link]bool          // one direction
	delay  map[link]time.Duration // added to every message of that direction
	closed map[link]bool          // no connection can be opened in that direction
	drops  map[link]float64       // share of the packets that TCP must send again
	loss   float64                // probability that a connection breaks under a message
	slow   time.Duration          // upper bound of an ordinary delay
}

// link is a direction between two hosts.
type link struct{ from, to int }

// conn carries messages in order, in one direction, until it is broken. Messages that are then in
// flight may still arrive, because they are already in the receiver's buffer.
type conn struct {
	link   link
	last   time.Duration // when the last message arrives
	broken bool
	resent bool // a packet was lost
}

func newNetwork(w *World) *network {
	return &network{
		w: w, cut: map[link]bool{}, closed: map[link]bool{}, drops: map[link]float64{},
		delay: map[link]time.Duration{}, slow: 2 * time.Millisecond,
	}
}

func (n *network) dial(from, to int) *conn { return &conn{link: link{from, to}} }

// open reports whether a message may pass in that direction now.
func (n *network) open(from, to int) bool { return from == to || !n.cut[link{from, to}] }

// bidirectional reports whether two hosts can reach each other.
func (n *network) bidirectional(a, b int) bool { return n.open(a, b) && n.open(b, a) }

// canConnect reports whether a host can open a connection to another one and use it.
func (n *network) canConnect(from, to int) bool {
	return n.bidirectional(from, to) && !n.closed[link{from, to}]
}

// request is send for the side that has opened the connection.
func (n *network) request(c *conn, deliver func()) {
	if !n.closed[c.link] {
		n.send(c, deliver)
	}
}

// send puts a message on a connection. deliver runs at the receiver, unless the message is lost.
// The sender is not notified of a loss.
func (n *network) send(c *conn, deliver func()) {
	if n.w.chance(n.loss) {
		c.broken = true
		if n.w.chance(0.5) { // the request is lost; otherwise only the response is
			return
		}
	}
	if c.broken && n.w.chance(0.5) {
		return
	}
	d := 20*time.Microsecond + n.w.between(0, n.slow)
	if n.w.chance(0.02) {
		d *= 10
	}
	if n.w.chance(n.drops[c.link]) {
		d, c.resent = d+200*time.Millisecond, true
	}
	at := max(n.w.now+d+n.delay[c.link], c.last+1)
	c.last = at
	n.w.after(at-n.w.now, func() { n.arrive(c, deliver, 0) })
}

// arrive delivers a message, or delays it while its link is cut, like TCP retransmission.
func (n *network) arrive(c *conn, deliver func(), tries int) {
	if n.open(c.link.from, c.link.to) {
		deliver()
		return
	}
	if tries > 20 || c.broken && n.w.chance(0.3) {
		return
	}
	n.w.after(n.w.between(50*time.Millisecond, 400*time.Millisecond), func() { n.arrive(c, deliver, tries+1) })
}

// heal restores all links.
func (n *network) heal() {
	clear(n.cut)
	clear(n.closed)
	clear(n.drops)
	clear(n.delay)
	n.loss = 0
	n.slow = 2 * time.Millisecond
}
