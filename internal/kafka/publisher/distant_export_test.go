package publisher

// AssumeNearbyBrokers makes the open connections count as nearby for as long as they last. On a busy machine, even a
// local broker can look distant. The publisher would then send small requests early, and would not count their
// timeouts as errors.
func (p *Publisher) AssumeNearbyBrokers() {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, n := range p.nodes {
		for _, s := range n.senders {
			if s != nil {
				s.responseTime = responseTime{} // the estimate of the round trip never rises
			}
		}
	}
}

// RequestsInFlight returns the number of produce requests that await a response on a broker's first connection.
func (p *Publisher) RequestsInFlight(broker int32) int {
	p.mu.Lock()
	defer p.mu.Unlock()

	if n := p.nodes[broker]; n != nil && n.senders[mainConn] != nil {
		return len(n.senders[mainConn].requests)
	}
	return 0
}

// MostBatchesInFlight returns the largest number of batches that one partition has in flight, on all connections.
func (p *Publisher) MostBatchesInFlight() int {
	p.mu.Lock()
	defer p.mu.Unlock()

	most, batches := 0, map[*partition]int{}
	for _, n := range p.nodes {
		for _, s := range n.senders {
			if s == nil {
				continue
			}
			for _, r := range s.requests {
				for _, part := range r.parts {
					batches[part]++
					most = max(most, batches[part])
				}
			}
		}
	}
	return most
}
