package protocol

import "github.com/twmb/franz-go/pkg/kmsg"

// CallObserver learns how a call has ended.
type CallObserver interface {
	// OnComplete is called once, before the response is sent. results has an element for each entry of
	// the response, in their order, with the code 0 for a success. resp is nil if the call has ended
	// in another way than by Reply, and req if it was not decoded. Answered must not wait.
	OnComplete(req kmsg.Request, resp kmsg.Response, results []ResponseError)
}

// Observer returns the call's witness. If there is none yet, create makes it.
func (c *Call) Observer(create func() CallObserver) CallObserver {
	n := c.lockedAnnotations()
	defer n.mu.Unlock()
	if n.observer == nil {
		n.observer = create()
	}
	return n.observer
}

func (c *Call) notifyObserver(resp kmsg.Response) {
	if c.annotations.Load() == nil {
		return
	}
	n := c.lockedAnnotations()
	w := n.observer
	n.observer = nil
	n.mu.Unlock()
	if w == nil {
		return
	}
	var results []ResponseError
	if resp != nil {
		results = resultsIn(resp, true)
		c.addErrorDetails(results)
	}
	req, _ := c.request.(kmsg.Request)
	w.OnComplete(req, resp, results)
}
