package protocol

// Body returns the request's undecoded body, for a wrapper around API.Serve. It is valid until the wrapped Serve is
// called or the call is answered.
func (c *Call) Body() []byte { return c.body }
