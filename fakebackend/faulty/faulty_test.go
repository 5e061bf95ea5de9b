package faulty

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// cloud is a provider whose machines have names that need not be unique. Its list
// has pages.
type cloud struct {
	page int

	mu       sync.Mutex
	machines []string
	requests int
}

type page struct {
	Machines []machine `json:"machines"`
	Next     int       `json:"next,omitempty"`
}

type machine struct {
	ID   int64  `json:"id"`
	Name string `json:"name"`
}

func (c *cloud) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.requests++
	if r.Method == http.MethodPost {
		name, _ := io.ReadAll(r.Body)
		c.machines = append(c.machines, string(name))
		w.Header().Set("Location", fmt.Sprintf("/machines/%d", len(c.machines)))
		w.WriteHeader(http.StatusCreated)
		return
	}
	if name, found := strings.CutPrefix(r.URL.Path, "/machines/"); found && r.Method == http.MethodDelete {
		c.machines = slices.DeleteFunc(c.machines, func(other string) bool { return other == name })
		return
	}
	from, _ := strconv.Atoi(r.URL.Query().Get("from"))
	answer := page{}
	for i := from; i < min(from+c.page, len(c.machines)); i++ {
		answer.Machines = append(answer.Machines, machine{1<<60 + int64(i), c.machines[i]})
	}
	if from+c.page < len(c.machines) {
		answer.Next = from + c.page
	}
	json.NewEncoder(w).Encode(answer)
}

// names returns what really exists.
func (c *cloud) names() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.machines)
}

// client talks to a cloud through a proxy.
type client struct {
	t     *testing.T
	cloud *cloud
	proxy *Proxy
	url   string
}

func start(t *testing.T) *client {
	c := &client{t: t, cloud: &cloud{page: 2}}
	server := httptest.NewServer(c.cloud)
	t.Cleanup(server.Close)
	var err error
	c.proxy, err = New(server.URL)
	require.NoError(t, err)
	front := httptest.NewServer(c.proxy)
	t.Cleanup(front.Close)
	c.url = front.URL
	return c
}

func (c *client) create(ctx context.Context, name string) (int, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url+"/machines", strings.NewReader(name))
	require.NoError(c.t, err)
	answer, err := http.DefaultClient.Do(r)
	if err != nil {
		return 0, err
	}
	return answer.StatusCode, answer.Body.Close()
}

// list reads all pages.
func (c *client) list() (names []string, err error) {
	for from := 0; ; {
		answer, err := http.Get(fmt.Sprintf("%s/machines?from=%d", c.url, from))
		if err != nil {
			return names, err
		}
		var found page
		err = json.NewDecoder(answer.Body).Decode(&found)
		answer.Body.Close()
		if err != nil {
			return names, err
		}
		for _, m := range found.Machines {
			require.GreaterOrEqual(c.t, m.ID, int64(1<<60)) // no digit is lost
			names = append(names, m.Name)
		}
		if from = found.Next; from == 0 {
			return names, nil
		}
	}
}

func creates(r *http.Request) bool { return r.Method == http.MethodPost }
func lists(r *http.Request) bool   { return r.Method == http.MethodGet }

func TestProxyPassesRequestsOn(t *testing.T) {
	c := start(t)
	answer, err := http.Post(c.url+"/machines", "text/plain", strings.NewReader("a"))
	require.NoError(t, err)
	require.NoError(t, answer.Body.Close())
	require.Equal(t, http.StatusCreated, answer.StatusCode)
	require.Equal(t, "/machines/1", answer.Header.Get("Location"))
	names, err := c.list()
	require.NoError(t, err)
	require.Equal(t, []string{"a"}, names)
}

func TestLose(t *testing.T) {
	c := start(t)
	over := c.proxy.Next(func(r *http.Request) bool {
		name, err := io.ReadAll(r.Body)
		return err == nil && string(name) == "b"
	}, Lose)
	_, err := c.create(t.Context(), "a")
	require.NoError(t, err)
	_, err = c.create(t.Context(), "b")
	require.ErrorIs(t, err, io.EOF)
	<-over
	require.Equal(t, []string{"a", "b"}, c.cloud.names(), "the machine exists")
	_, err = c.create(t.Context(), "b")
	require.NoError(t, err, "only one answer is lost")
}

func TestLate(t *testing.T) {
	c := start(t)
	ctx, hangUp := context.WithCancel(t.Context())
	over := c.proxy.Next(creates, func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		hangUp()
		Late(w, r, http.HandlerFunc(func(w http.ResponseWriter, late *http.Request) {
			require.ErrorIs(t, r.Context().Err(), context.Canceled, "the client has gone")
			require.Empty(t, c.cloud.names())
			server.ServeHTTP(w, late)
		}))
	})
	_, err := c.create(ctx, "a")
	require.ErrorIs(t, err, context.Canceled)
	<-over
	require.Equal(t, []string{"a"}, c.cloud.names())
}

// A client that hangs up does not undo its request.
func TestHangUp(t *testing.T) {
	c := start(t)
	ctx, hangUp := context.WithCancel(t.Context())
	over := c.proxy.Next(creates, func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		hangUp()
		<-r.Context().Done()
		server.ServeHTTP(w, r)
	})
	_, err := c.create(ctx, "a")
	require.ErrorIs(t, err, context.Canceled)
	<-over
	require.Equal(t, []string{"a"}, c.cloud.names())
}

func TestCut(t *testing.T) {
	c := start(t)
	for _, name := range []string{"a", "b", "c"} {
		_, err := c.create(t.Context(), name)
		require.NoError(t, err)
	}
	over := c.proxy.Next(func(r *http.Request) bool { return r.URL.Query().Get("from") == "2" }, Cut)
	names, err := c.list()
	require.ErrorIs(t, err, io.ErrUnexpectedEOF)
	<-over
	require.Equal(t, []string{"a", "b"}, names, "the first page")
	names, err = c.list()
	require.NoError(t, err)
	require.Equal(t, []string{"a", "b", "c"}, names)
}

func TestAnswer(t *testing.T) {
	c := start(t)
	for _, fault := range []struct {
		status int
		body   string
	}{
		{http.StatusOK, `{"error": "try again"}`},
		{http.StatusForbidden, "no"},
		{http.StatusServiceUnavailable, ""},
	} {
		stop := c.proxy.Each(lists, Answer(fault.status, fault.body))
		for range 2 {
			answer, err := http.Get(c.url)
			require.NoError(t, err)
			body, err := io.ReadAll(answer.Body)
			require.NoError(t, errors.Join(err, answer.Body.Close()))
			require.Equal(t, fault.status, answer.StatusCode)
			require.Equal(t, fault.body, string(body))
		}
		stop()
	}
	require.Zero(t, c.cloud.requests, "nothing was carried out")
	_, err := c.list()
	require.NoError(t, err)
	require.Equal(t, 1, c.cloud.requests)
}

func TestHide(t *testing.T) {
	c := start(t)
	now := time.Now()
	c.proxy.now = func() time.Time { return now }
	c.proxy.Hide(func(r *http.Request) string {
		name, err := io.ReadAll(r.Body)
		require.NoError(t, err)
		return string(name)
	}, time.Minute)
	sees := func(want ...string) {
		t.Helper()
		names, err := c.list()
		require.NoError(t, err)
		require.Equal(t, want, names)
	}
	for _, name := range []string{"one", "two"} {
		_, err := c.create(t.Context(), name)
		require.NoError(t, err)
		now = now.Add(40 * time.Second)
	}
	require.Equal(t, []string{"one", "two"}, c.cloud.names())
	sees("one")
	now = now.Add(19 * time.Second)
	sees("one")
	now = now.Add(time.Second)
	sees("one", "two")
}

func TestHideInXML(t *testing.T) {
	p, err := New("http://localhost")
	require.NoError(t, err)
	p.lag = time.Hour
	p.hide("new")
	require.Equal(t, `<set><item><id>1</id><tags><item>old</item></tags></item></set>`, string(p.visible([]byte(
		`<set><item><id>1</id><tags><item>old</item></tags></item><item><id>2</id><tags><item>new</item></tags></item></set>`))))
	require.Equal(t, "new text", string(p.visible([]byte("new text"))))
}

func TestNewRefusesNoURL(t *testing.T) {
	_, err := New(":")
	require.Error(t, err)
}
