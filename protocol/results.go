package protocol

import "github.com/twmb/franz-go/pkg/kmsg"

// Witness learns how a call has ended.
type Witness interface {
	// Answered is called once, before the response is sent. results has an element for each entry of
	// the response, in their order, with the code 0 for a success. resp is nil if the call has ended
	// in another way than by Reply, and req if it was not decoded. Answered must not wait.
	Answered(req kmsg.Request, resp kmsg.Response, results []Refusal)
}

// Witness returns the call's witness. If there is none yet, create makes it.
func (c *Call) Witness(create func() Witness) Witness {
	n := c.lockedNotes()
	defer n.mu.Unlock()
	if n.witness == nil {
		n.witness = create()
	}
	return n.witness
}

func (c *Call) tellWitness(resp kmsg.Response) {
	if c.notes.Load() == nil {
		return
	}
	n := c.lockedNotes()
	w := n.witness
	n.witness = nil
	n.mu.Unlock()
	if w == nil {
		return
	}
	var results []Refusal
	if resp != nil {
		results = resultsIn(resp, true)
		c.complete(results)
	}
	req, _ := c.request.(kmsg.Request)
	w.Answered(req, resp, results)
}
