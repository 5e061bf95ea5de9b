// This file holds the observations that wait for the next pass.

package provisioning

import "iter"

// inbox holds delivered observations in order. Most passes get a few, which are kept as they
// are. The rest of a burst is packed, because the results for a million nodes would otherwise
// need more memory than the nodes. It is kept in blocks, so that no long list is copied to grow.
type inbox struct {
	first []Observation // at most inboxBlock
	burst [][]packedObservation
}

// inboxBlock is the number of observations in a block.
const inboxBlock = 256

func (b *inbox) isEmpty() bool { return len(b.first) == 0 }

// burstSize returns how many observations follow the first block, rounded up to whole blocks.
func (b *inbox) burstSize() int { return len(b.burst) * inboxBlock }

func (b *inbox) put(o *Observation) {
	if len(b.first) < inboxBlock {
		b.first = append(b.first, *o)
		return
	}
	last := len(b.burst) - 1
	if last < 0 || len(b.burst[last]) == inboxBlock {
		b.burst, last = append(b.burst, make([]packedObservation, 0, inboxBlock)), last+1
	}
	b.burst[last] = append(b.burst[last], pack(o))
}

// all yields the observations in the order of their delivery. Each is valid until the next one.
func (b *inbox) all() iter.Seq[*Observation] {
	return func(yield func(*Observation) bool) {
		for i := range b.first {
			if !yield(&b.first[i]) {
				return
			}
		}
		for _, block := range b.burst {
			o := new(Observation)
			for i := range block {
				if *o = block[i].unpack(); !yield(o) {
					return
				}
			}
		}
	}
}

// empty removes all observations, and keeps the memory of the first block for the next pass.
func (b *inbox) empty() { b.first, b.burst = reuse(b.first), nil }

// packedObservation is an observation in less than a third of the space. It has room for what
// a node reports when all goes well, such as a successful create or a join.
type packedObservation struct {
	kind      ObservationKind
	operation OperationKind
	node      LogicalNodeID
	attempt   NodeAttemptID
	sequence  uint64
	session   BootstrapSessionID
	id        string // the lease of a completion, or else the agent
	endpoint  *SSHEndpoint
	whole     *Observation // takes the place of the other fields if the observation does not fit
}

// pack checks its own result, so that a field that it does not know is never lost.
func pack(o *Observation) packedObservation {
	p := packedObservation{kind: o.Kind, node: o.Node, attempt: o.Attempt, session: o.Session, id: string(o.Swactor)}
	if c := &o.Completion; o.Kind == OperationCompleted {
		p.operation, p.sequence, p.session, p.id, p.endpoint = c.Kind, c.Operation.Sequence, c.Session, string(c.Lease), c.Endpoint
	}
	if p.unpack() != *o {
		return packedObservation{whole: new(*o)}
	}
	return p
}

func (p *packedObservation) unpack() Observation {
	switch {
	case p.whole != nil:
		return *p.whole
	case p.kind != OperationCompleted:
		return Observation{Kind: p.kind, Node: p.node, Attempt: p.attempt, Session: p.session, Swactor: SwactorID(p.id)}
	}
	return Observation{Kind: p.kind, Node: p.node, Attempt: p.attempt, Completion: Completion{
		Operation: OperationID{Attempt: p.attempt, Sequence: p.sequence}, Kind: p.operation,
		Lease: ProviderLeaseID(p.id), Endpoint: p.endpoint, Session: p.session,
	}}
}
