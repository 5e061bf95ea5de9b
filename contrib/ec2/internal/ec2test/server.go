// Package ec2test is a test server that behaves like the API of EC2, as far as its
// public reference describes it.
package ec2test

import (
	"encoding/base64"
	"encoding/xml"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Instance is a machine.
type Instance struct {
	XMLName  struct{}  `xml:"item"`
	ID       string    `xml:"instanceId"`
	State    string    `xml:"instanceState>name"`
	Reason   string    `xml:"stateReason>code,omitempty"`
	DNS      string    `xml:"dnsName"`
	Public   string    `xml:"ipAddress,omitempty"`
	Private  string    `xml:"privateIpAddress"`
	IPv6     string    `xml:"ipv6Address,omitempty"`
	Token    string    `xml:"clientToken"`
	Launched time.Time `xml:"launchTime"`
	Tags     []Tag     `xml:"tagSet>item"`
	Created  time.Time `xml:"networkInterfaceSet>item>attachment>attachTime"`

	Form   url.Values `xml:"-"` // the parameters of its create
	ended  time.Time
	marked time.Time // when its interruption was announced
	seen   bool

	next        *transition // of a stop or a start that is under way
	starts      int
	beforeStart *Instance // what reads show until staleUntil
	staleUntil  time.Time
}

// Tag is a tag of an instance.
type Tag struct {
	Key   string `xml:"key"`
	Value string `xml:"value"`
}

// Server is the API of one region.
type Server struct {
	// Lag is how long a new instance is unknown to other calls.
	Lag time.Duration
	// Page is the most instances on a page of a list.
	Page int
	// Unlimited turns the rate limits off, for tests in real time.
	Unlimited bool
	// StopTime and StartTime are how long an instance is stopping, and pending after a start.
	StopTime, StartTime time.Duration

	mu        sync.Mutex
	instances []*Instance          // oldest first
	tokens    map[string]*Instance // by client token and subnet
	refusals  map[string][]string  // codes, by action
	buckets   map[string]*bucket   // by action
	calls     map[string]int       // by action

	startFailures []string // reasons
}

// New returns a server.
func New() *Server {
	return &Server{Page: 1000, tokens: make(map[string]*Instance), refusals: make(map[string][]string), buckets: newBuckets(),
		calls: make(map[string]int)}
}

// Refuse makes the next call of an action fail with a code, such as
// InsufficientInstanceCapacity or RequestLimitExceeded.
func (s *Server) Refuse(action, code string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refusals[action] = append(s.refusals[action], code)
}

// Billed returns the instances that are billed, oldest first.
func (s *Server) Billed() (billed []Instance) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.finishTransitions()
	for _, i := range s.instances {
		if i.ended.IsZero() {
			billed = append(billed, *i)
		}
	}
	return billed
}

// SetState changes the state of an instance, as a spot interruption, a dead host or the
// owner of the account does.
func (s *Server) SetState(id, state, reason string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, i := range s.instances {
		if i.ID == id {
			i.set(state, reason)
		}
	}
}

func (i *Instance) set(state, reason string) {
	i.State, i.Reason, i.next = state, reason, nil
	// Billing ends with the state shutting-down:
	// https://docs.aws.amazon.com/AWSEC2/latest/UserGuide/ec2-instance-lifecycle.html
	if i.ended.IsZero() && (state == "shutting-down" || state == "terminated") {
		i.ended = time.Now()
	}
}

// fault is a code and a message.
type fault struct{ code, message string }

// ServeHTTP answers a call.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := r.ParseForm(); err != nil {
		refuse(w, fault{"MalformedQueryString", err.Error()})
		return
	}
	action := r.PostForm.Get("Action")
	s.calls[action]++
	s.finishTransitions()
	// Terminated instances stay in lists for up to an hour:
	// https://docs.aws.amazon.com/AWSEC2/latest/APIReference/API_DescribeInstances.html
	s.instances = slices.DeleteFunc(s.instances, func(i *Instance) bool { return !i.ended.IsZero() && time.Since(i.ended) > time.Hour })
	for _, i := range s.instances {
		if !i.marked.IsZero() && i.ended.IsZero() && time.Since(i.marked) >= 2*time.Minute {
			i.set("terminated", "Server.SpotInstanceTermination")
		}
	}
	if codes := s.refusals[action]; len(codes) > 0 {
		s.refusals[action] = codes[1:]
		refuse(w, fault{codes[0], "The test asked for it."})
		return
	}
	do := map[string]func(url.Values) (any, *fault){
		"RunInstances": s.run, "DescribeInstances": s.describe, "TerminateInstances": s.terminate,
		"DescribeImages": describeImages, "DescribeSpotInstanceRequests": s.describeSpot, "StopInstances": s.stop, "StartInstances": s.start,
	}[action]
	switch {
	case !strings.HasPrefix(r.Header.Get("Authorization"), "AWS4-HMAC-SHA256 "):
		refuse(w, fault{"MissingAuthenticationToken", "The request is not signed."})
	case do == nil:
		refuse(w, fault{"InvalidAction", action})
	case !s.Unlimited && !s.buckets[action].take():
		refuse(w, fault{"RequestLimitExceeded", "Request limit exceeded."})
	default:
		answer, f := do(r.PostForm)
		if f != nil {
			refuse(w, *f)
			return
		}
		write(w, http.StatusOK, answer)
	}
}

func write(w http.ResponseWriter, status int, answer any) {
	text, err := xml.Marshal(answer)
	if err != nil {
		panic(err)
	}
	w.Header().Set("Content-Type", "text/xml;charset=UTF-8")
	w.WriteHeader(status)
	w.Write(append([]byte(xml.Header), text...)) // an error means that the client has gone
}

// refuse answers with an error, in this form:
// https://docs.aws.amazon.com/AWSEC2/latest/APIReference/errors-overview.html#api-error-response
func refuse(w http.ResponseWriter, f fault) {
	status := http.StatusBadRequest
	switch { // the codes of server errors, in the same document
	case f.code == "RequestLimitExceeded" || f.code == "Unavailable":
		status = http.StatusServiceUnavailable
	case f.code == "InternalError" || strings.HasPrefix(f.code, "Insufficient") && strings.HasSuffix(f.code, "Capacity"):
		status = http.StatusInternalServerError
	}
	write(w, status, struct {
		XMLName   struct{} `xml:"Response"`
		Code      string   `xml:"Errors>Error>Code"`
		Message   string   `xml:"Errors>Error>Message"`
		RequestID string
	}{RequestID: "req-1", Code: f.code, Message: f.message})
}

// run makes an instance:
// https://docs.aws.amazon.com/AWSEC2/latest/APIReference/API_RunInstances.html
func (s *Server) run(form url.Values) (any, *fault) {
	// The API does not require a type and a token. Without them, it rents an m1.small
	// each time.
	for _, name := range []string{"ImageId", "InstanceType", "MinCount", "MaxCount", "ClientToken"} {
		if form.Get(name) == "" {
			return nil, &fault{"MissingParameter", name}
		}
	}
	if _, f := findImage(form.Get("ImageId")); f != nil {
		return nil, f
	}
	if name := form.Get("InstanceType"); !strings.Contains(name, ".") {
		return nil, &fault{"InvalidParameterValue", "Invalid value '" + name + "' for InstanceType."}
	}
	var tags []Tag
	for n := 1; form.Has(fmt.Sprintf("TagSpecification.1.Tag.%d.Key", n)); n++ {
		tag := Tag{form.Get(fmt.Sprintf("TagSpecification.1.Tag.%d.Key", n)), form.Get(fmt.Sprintf("TagSpecification.1.Tag.%d.Value", n))}
		// https://docs.aws.amazon.com/AWSEC2/latest/UserGuide/Using_Tags.html#tag-restrictions
		if len([]rune(tag.Key)) > 128 || len([]rune(tag.Value)) > 256 || strings.HasPrefix(tag.Key, "aws:") {
			return nil, &fault{"InvalidParameterValue", "The tag " + tag.Key + " is not valid."}
		}
		tags = append(tags, tag)
	}
	if len(tags) > 50 {
		return nil, &fault{"TagLimitExceeded", "A resource may have 50 tags."}
	}
	// User data has at most 16 KB before it is encoded:
	// https://docs.aws.amazon.com/AWSEC2/latest/UserGuide/instancedata-add-user-data.html
	if data, err := base64.StdEncoding.DecodeString(form.Get("UserData")); err != nil || len(data) > 16<<10 {
		return nil, &fault{"InvalidParameterValue", "The user data is not valid."}
	}
	// The answers to a token that was used before:
	// https://docs.aws.amazon.com/ec2/latest/devguide/ec2-api-idempotency.html
	token := form.Get("ClientToken")
	if len(token) > 64 {
		return nil, &fault{"InvalidParameterValue", "The client token is too long."}
	}
	scope := token + " " + form.Get("SubnetId") + form.Get("Placement.AvailabilityZone") // in another zone, a token makes another instance
	i := s.tokens[scope]
	switch {
	case i == nil:
		n := len(s.tokens) + 1
		i = &Instance{ID: fmt.Sprintf("i-%017x", n), State: "pending", Private: fmt.Sprintf("10.0.%d.%d", n>>8, n&255),
			Token: token, Launched: time.Now().UTC(), Tags: tags, Form: form}
		i.Created = i.Launched
		s.tokens[scope] = i
		s.instances = append(s.instances, i)
	case form.Encode() != i.Form.Encode():
		return nil, &fault{"IdempotentParameterMismatch", "The request differs from the first one with this token."}
	case !i.ended.IsZero():
		return nil, &fault{"IdempotentInstanceTerminated", "The instance of this token is terminated."}
	}
	return struct {
		XMLName   struct{}    `xml:"RunInstancesResponse"`
		Instances []*Instance `xml:"instancesSet>item"`
	}{Instances: []*Instance{i}}, nil
}

// known returns the instances with these IDs. A new instance may be unknown:
// https://docs.aws.amazon.com/ec2/latest/devguide/eventual-consistency.html
func (s *Server) known(form url.Values) (known []*Instance, f *fault) {
	for n := 1; form.Has(fmt.Sprintf("InstanceId.%d", n)); n++ {
		id := form.Get(fmt.Sprintf("InstanceId.%d", n))
		at := slices.IndexFunc(s.instances, func(i *Instance) bool { return i.ID == id && time.Since(i.Created) >= s.Lag })
		if at < 0 {
			return nil, &fault{"InvalidInstanceID.NotFound", "The instance ID '" + id + "' does not exist"}
		}
		known = append(known, s.instances[at])
	}
	return known, nil
}

// describe lists instances:
// https://docs.aws.amazon.com/AWSEC2/latest/APIReference/API_DescribeInstances.html
func (s *Server) describe(form url.Values) (any, *fault) {
	type reservation struct {
		Instances []*Instance `xml:"instancesSet>item"`
	}
	answer := struct {
		XMLName      struct{}      `xml:"DescribeInstancesResponse"`
		Reservations []reservation `xml:"reservationSet>item"`
		Next         string        `xml:"nextToken,omitempty"`
	}{}
	found, f := s.known(form)
	if f != nil {
		return nil, f
	}
	if form.Has("Filter.1.Value.201") {
		return nil, &fault{"FilterLimitExceeded", "A call may have 200 filter values."}
	}
	if !form.Has("InstanceId.1") {
		for _, i := range s.instances {
			if time.Since(i.Created) >= s.Lag && i.matches(form) {
				found = append(found, i)
			}
		}
	} else if form.Has("MaxResults") {
		return nil, &fault{"InvalidParameterCombination", "MaxResults and InstanceId cannot be used together."}
	}
	// A page begins after the instance that NextToken names.
	found = slices.DeleteFunc(found, func(i *Instance) bool { return i.ID <= form.Get("NextToken") })
	page := s.Page
	if most, err := strconv.Atoi(form.Get("MaxResults")); err == nil {
		page = min(page, most)
	}
	if len(found) > page {
		found = found[:page]
		answer.Next = found[page-1].ID
	}
	for _, i := range found {
		if i.seen && i.State == "pending" && i.next == nil { // it runs when a second call looks at it
			i.boot()
		}
		i.seen = true
		answer.Reservations = append(answer.Reservations, reservation{[]*Instance{i.shown()}})
	}
	return answer, nil
}

// boot gives the instance its public address.
func (i *Instance) boot() {
	i.State, i.Public = "running", "203.0.113"+i.Private[strings.LastIndexByte(i.Private, '.'):]
	i.IPv6 = "2001:db8::" + i.ID[len(i.ID)-4:]
	i.DNS = "ec2-" + strings.ReplaceAll(i.Private, ".", "-") + ".compute.amazonaws.com"
	if i.starts > 0 { // the public address is a new one
		i.Public, i.DNS = fmt.Sprint("198.51.100.", i.starts), fmt.Sprintf("start-%d.%s", i.starts, i.DNS)
	}
}

// matches reports whether an instance matches the first filter. A * at the end of a
// value matches any text.
func (i *Instance) matches(form url.Values) bool {
	values := []string{}
	switch name := form.Get("Filter.1.Name"); {
	case name == "instance-id":
		values = append(values, i.ID)
	case name == "status-code":
		values = append(values, i.spotStatus())
	case name == "client-token":
		values = append(values, i.Token)
	case strings.HasPrefix(name, "tag:"):
		for _, tag := range i.Tags {
			if "tag:"+tag.Key == name {
				values = append(values, tag.Value)
			}
		}
	}
	for n := 1; form.Has(fmt.Sprint("Filter.1.Value.", n)); n++ {
		want, any := strings.CutSuffix(form.Get(fmt.Sprint("Filter.1.Value.", n)), "*")
		if slices.ContainsFunc(values, func(value string) bool { return value == want || any && strings.HasPrefix(value, want) }) {
			return true
		}
	}
	return false
}

// terminate ends instances. It may be repeated:
// https://docs.aws.amazon.com/AWSEC2/latest/APIReference/API_TerminateInstances.html
func (s *Server) terminate(form url.Values) (any, *fault) {
	found, f := s.known(form)
	if f != nil {
		return nil, f
	}
	for _, i := range found {
		i.set("terminated", "Client.UserInitiatedShutdown")
	}
	return struct {
		XMLName   struct{}    `xml:"TerminateInstancesResponse"`
		Instances []*Instance `xml:"instancesSet>item"`
	}{Instances: found}, nil
}
