package protocol

import "github.com/twmb/franz-go/pkg/kmsg"

// CallObserver is notified of the outcome of a call.
type CallObserver interface {
	// OnComplete is called once, before the response is sent. results has an element for each entry
	// of the response, in order, with the code 0 for a success. resp is nil if the call was not
	// completed by Reply, and req is nil if the request was not decoded. OnComplete must not block.
	OnComplete(req kmsg.Request, resp kmsg.Response, results []ResponseError)
}

// Observer returns the call's observer. If there is none yet, it calls create.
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
