// This file tells a server type that is out of stock from one that a location does not sell.

package hetznerprovisioning

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hetznercloud/hcloud-go/v2/hcloud"
	"github.com/hetznercloud/hcloud-go/v2/hcloud/schema"
)

// catalogTimeout is how long the catalog is used before it is read again. During a shortage, a
// read for each refused create would take half of the rate limit.
const catalogTimeout = 10 * time.Minute

// catalog has the server types as they were last read.
type catalog struct {
	lock   chan struct{} // unlike with a mutex, the wait for it can be canceled
	types  []schema.ServerType
	readAt time.Time
}

// checkStock marks the refusal of a create as a shortage if the catalog shows that it is one. It leaves other errors alone.
//
// Hetzner answers "unsupported location for server type" if a location does not sell a type, which is final. But it
// gives the same answer while a type that it does sell is out of stock, which often passes within minutes.
func (p *Provider) checkStock(ctx context.Context, createErr error, serverType, location string) {
	r, refused := errors.AsType[*refusal](createErr)
	if !refused || r.code != hcloud.ErrorCodeInvalidInput || !strings.Contains(r.message, "unsupported location for server type") {
		return
	}
	types, err := p.serverTypes(ctx)
	r.outOfStock = slices.ContainsFunc(types, func(t schema.ServerType) bool { return names(serverType, t.Name, t.ID) && isSoldIn(t, location) })
	if r.outOfStock {
		r.message += "; the catalog lists this type there, so it is probably out of stock"
	} else if err != nil {
		r.stockIsUnknown = types == nil
		r.message += "; the catalog could not be read to see whether it is only out of stock: " + err.Error()
	}
}

// locationOf returns the name or ID of the location in the fields of a create, or "" if Hetzner may choose one.
func locationOf(fields map[string]any) string {
	if location := fields["location"]; location != nil {
		return fmt.Sprint(location)
	}
	return ""
}

// names reports whether a reference is the name or the ID of something.
func names(reference, name string, id int64) bool {
	return reference == name || reference == strconv.FormatInt(id, 10)
}

// isSoldIn reports whether a location sells a type, or any location if it is "". The catalog
// may still list a location that has withdrawn the type.
func isSoldIn(t schema.ServerType, location string) bool {
	return slices.ContainsFunc(t.Locations, func(l schema.ServerTypeLocation) bool {
		withdrawn := l.Deprecation != nil && !time.Now().Before(l.Deprecation.UnavailableAfter)
		return !withdrawn && (location == "" || names(location, l.Name, l.ID))
	})
}

// serverTypes returns the catalog. If it cannot be read, it returns the last one, if any, with the error.
func (p *Provider) serverTypes(ctx context.Context) ([]schema.ServerType, error) {
	c := &p.catalog
	select {
	case c.lock <- struct{}{}:
		defer func() { <-c.lock }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if time.Since(c.readAt) < catalogTimeout {
		return c.types, nil
	}
	var types []schema.ServerType
	for number, more := 1, true; more; number++ {
		var page struct {
			Types []schema.ServerType `json:"server_types"`
			Meta  schema.Meta
		}
		if err := p.call(ctx, http.MethodGet, fmt.Sprint("/server_types?per_page=50&page=", number), nil, &page); err != nil {
			return c.types, err
		}
		if page.Types == nil {
			return c.types, errNoList
		}
		types = append(types, page.Types...)
		more = page.Meta.Pagination != nil && number < page.Meta.Pagination.LastPage
	}
	c.types, c.readAt = types, time.Now()
	return types, nil
}
