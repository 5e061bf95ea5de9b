package status

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAnActionIsTakenOnTheControllerThatItsStepLeaves(t *testing.T) {
	withService(t, func(t *testing.T, s *service) {
		plan, applied := "It reloads.", 0
		s.Before(Retire, Step{
			Preview: func(context.Context, string) (string, error) { return plan, nil },
			Apply: func(_ context.Context, id string) error {
				require.Equal(t, "w-0", id)
				applied++
				s.stop()
				s.start()
				return nil
			},
		})
		shown := get[preview](&s.fleet, "/preview.json?action=retire&id=w-0")
		require.Regexp(t, "^It reloads.\nw-0 gives its machine back", shown.Text)

		plan = "It reloads another file."
		require.Equal(t, http.StatusConflict, s.post("/retire?id=w-0&confirm="+shown.Confirm))
		require.Equal(t, http.StatusNotFound, s.post("/retire?id=w-9"))
		require.Equal(t, http.StatusForbidden, ask(s, "POST", "/retire?id=w-0", "Sec-Fetch-Site", "cross-site").Code)
		require.Zero(t, applied, "a refused action takes no step")

		plan = "It reloads."
		require.Equal(t, http.StatusNoContent, s.post("/retire?id=w-0&confirm="+shown.Confirm))
		elapse(time.Minute)
		require.Equal(t, 1, applied)
		require.Equal(t, 1, s.fake.Destroyed("w-0"))
	})
}

func TestAStepRefusesItsAction(t *testing.T) {
	withService(t, func(t *testing.T, s *service) {
		refused := errors.New("not on a Friday")
		s.Before(Retire, Step{
			Preview: func(context.Context, string) (string, error) { return "", refused },
			Apply:   func(context.Context, string) error { return refused },
		})
		for method, route := range map[string]string{"GET": "/preview.json?action=retire&id=w-0", "POST": "/retire?id=w-0"} {
			w := ask(s, method, route)
			require.Equal(t, http.StatusConflict, w.Code)
			require.Contains(t, w.Body.String(), refused.Error())
		}
		elapse(time.Minute)
		require.Zero(t, s.fake.Destroyed("w-0"))
	})
}
