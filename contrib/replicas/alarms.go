// This file finds out whether etcd refuses writes.

package replicas

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// alarmsEvery is the shortest time between two looks at the alarms. Each is an entry in
// the log of etcd.
const alarmsEvery = 2 * time.Second

// alarm is the result of a look at the alarms of etcd.
type alarm struct {
	text   string // empty if there is none
	readAt time.Time
}

// alarmText describes an alarm of etcd, or is empty. During an alarm no owner can write its
// status, so the one on record may look healthy.
func (r *Replica) alarmText(ctx context.Context) (string, error) {
	if last := r.alarm.Load(); last != nil && time.Since(last.readAt) < alarmsEvery {
		return last.text, nil
	}
	list, err := persist(ctx, r.config.Etcd, r.config.Etcd.AlarmList)
	now := &alarm{readAt: time.Now()}
	switch {
	case errors.Is(err, rpctypes.ErrPermissionDenied): // then only the owner shows the failure
	case err != nil:
		return "", err
	case len(list.Alarms) > 0:
		now.text = fmt.Sprintf("etcd refuses writes: it has the alarm %v", list.Alarms[0].Alarm)
	}
	r.alarm.Store(now)
	return now.text, nil
}
