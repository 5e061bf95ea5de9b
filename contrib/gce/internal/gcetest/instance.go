// This file has the instances and their disks.

package gcetest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"path"
	"regexp"
	"slices"
	"time"

	"google.golang.org/api/compute/v1"
)

// linkPrefix begins each link. It has another host than the API.
const linkPrefix = "https://www.googleapis.com/compute/v1/"

// maxEntry is the largest value of a metadata entry.
const maxEntry = 256 << 10

func resourcePath(zone, collection, name string) string {
	return path.Join("projects", Project, "zones", zone, collection, name)
}

// idOf returns zone/name for the link of an instance or a disk.
func idOf(link string) string { return path.Base(path.Dir(path.Dir(link))) + "/" + path.Base(link) }

// refuse returns why Google would not begin to create an instance, or nil.
func refuse(zone string, in *compute.Instance) *Failure {
	switch {
	case in.MachineType != "zones/"+zone+"/machineTypes/"+MachineType:
		return invalid("Invalid value for field 'resource.machineType': '%s'. Machine type with name '%s' does not exist in zone '%s'.", in.MachineType, path.Base(in.MachineType), zone)
	case len(in.Disks) == 0 || !in.Disks[0].Boot || in.Disks[0].InitializeParams == nil || len(in.NetworkInterfaces) == 0:
		return invalid("An instance needs a boot disk and a network interface.")
	}
	switch image := in.Disks[0].InitializeParams.SourceImage; {
	case image == Image:
	case path.Base(path.Dir(image)) == "family":
		return notFound(image)
	default:
		return invalid("Invalid value for field 'resource.disks[0].initializeParams.sourceImage': '%s'. The referenced image resource cannot be found.", image)
	}
	if network := in.NetworkInterfaces[0].Network; network != "" && network != "global/networks/default" {
		return invalid("Invalid value for field 'resource.networkInterfaces[0].network': '%s'. The referenced network resource cannot be found.", network)
	}
	for key, value := range in.Labels {
		if !matches(`[a-z][-_a-z0-9]{0,62}`, key) || !matches(`[-_a-z0-9]{0,63}`, value) {
			return invalid("Invalid value for field 'resource.labels': ''. Label '%s' violates format constraints.", key)
		}
	}
	seen := make(map[string]bool)
	for _, item := range cmp.Or(in.Metadata, new(compute.Metadata)).Items {
		if len(*item.Value) > maxEntry {
			return &Failure{http.StatusRequestEntityTooLarge, "fieldSizeTooLarge", "Value for field 'resource.metadata.items' is too large."}
		}
		if seen[item.Key] {
			return invalid("Invalid value for field 'resource.metadata': ''. Metadata has duplicate keys: %s", item.Key)
		}
		seen[item.Key] = true
	}
	return nil
}

func (s *Server) insert(r *http.Request, body []byte) (any, *Failure) {
	zone, in := r.PathValue("zone"), new(compute.Instance)
	if err := json.Unmarshal(body, in); err != nil {
		return nil, invalid("%v", err)
	}
	if failure := refuse(zone, in); failure != nil {
		return nil, failure
	}
	name := resourcePath(zone, "instances", in.Name)
	if s.instances[idOf(name)] != nil {
		return nil, &Failure{http.StatusConflict, "alreadyExists", fmt.Sprintf("The resource '%s' already exists", name)}
	}
	s.lastID++
	in.Kind, in.Id, in.Status, in.CreationTimestamp = "compute#instance", s.lastID, "PROVISIONING", timestamp(time.Now())
	in.SelfLink, in.Zone = linkPrefix+name, linkPrefix+resourcePath(zone, "", "")
	if s.Quota > 0 && len(s.instances) >= s.Quota {
		return s.start("insert", in, s.CreateTime/10, func() *Failure {
			return &Failure{http.StatusForbidden, "QUOTA_EXCEEDED", fmt.Sprintf("Quota 'INSTANCES' exceeded. Limit: %d.0.", s.Quota)}
		}), nil
	}
	fault := s.nextFault(Insert)
	if zone == s.SoldOut { // the instance appears and vanishes
		fault.failure = &Failure{http.StatusServiceUnavailable, "ZONE_RESOURCE_POOL_EXHAUSTED",
			fmt.Sprintf("The zone '%s' does not have enough resources available to fulfill the request.", resourcePath(zone, "", ""))}
	}
	s.instances[idOf(name)] = in
	s.attachDisks(zone, in)
	startsAt := time.Now().Add(s.CreateTime)
	return s.start("insert", in, s.CreateTime, func() *Failure {
		if fault.failure != nil && fault.stays == "" {
			s.remove(in)
		} else if in.Status == "PROVISIONING" {
			in.Status = cmp.Or(fault.stays, "RUNNING")
			boot(in, startsAt)
		}
		return fault.failure
	}), nil
}

// attachDisks makes the new disks of an instance.
func (s *Server) attachDisks(zone string, in *compute.Instance) {
	for i, attached := range in.Disks {
		if params := attached.InitializeParams; params != nil && attached.Type != "SCRATCH" {
			name := cmp.Or(params.DiskName, fmt.Sprintf("disk-%d-%d", in.Id, i))
			attached.Source, attached.DiskSizeGb = linkPrefix+resourcePath(zone, "disks", name), cmp.Or(params.DiskSizeGb, 10)
			s.disks[idOf(attached.Source)] = &compute.Disk{Kind: "compute#disk", Name: name, Labels: params.Labels, SizeGb: attached.DiskSizeGb}
		}
		attached.InitializeParams = nil // it is input only
	}
}

// boot gives an instance its addresses and its end.
func boot(in *compute.Instance, at time.Time) {
	nic := in.NetworkInterfaces[0]
	nic.NetworkIP = "127.0.0.2"
	for _, access := range nic.AccessConfigs {
		access.NatIP = "127.0.0.1"
	}
	for _, access := range nic.Ipv6AccessConfigs {
		access.ExternalIpv6 = "::1"
	}
	if in.Scheduling != nil && in.Scheduling.MaxRunDuration != nil {
		end := at.Add(time.Duration(in.Scheduling.MaxRunDuration.Seconds) * time.Second)
		in.ResourceStatus = &compute.ResourceStatus{Scheduling: &compute.ResourceStatusScheduling{TerminationTimestamp: timestamp(end)}}
	}
}

// remove deletes an instance, and the disks that go with it. It reports whether it was there.
func (s *Server) remove(in *compute.Instance) bool {
	if s.instances[idOf(in.SelfLink)] != in {
		return false
	}
	delete(s.instances, idOf(in.SelfLink))
	for _, attached := range in.Disks {
		if attached.AutoDelete {
			delete(s.disks, idOf(attached.Source))
		}
	}
	return true
}

func (s *Server) find(r *http.Request) (*compute.Instance, *Failure) {
	name := resourcePath(r.PathValue("zone"), "instances", r.PathValue("instance"))
	if in := s.instances[idOf(name)]; in != nil {
		return in, nil
	}
	return nil, notFound(name)
}

func (s *Server) get(r *http.Request, _ []byte) (any, *Failure) { return s.find(r) }

func (s *Server) delete(r *http.Request, _ []byte) (any, *Failure) {
	in, failure := s.find(r)
	if failure != nil {
		return nil, failure
	}
	fault, takes := s.nextFault(Delete), s.DeleteTime
	for _, earlier := range s.running { // a second delete ends with the first
		if earlier.TargetId == in.Id && earlier.OperationType == "delete" {
			takes = time.Until(earlier.doneAt)
		}
	}
	in.Status = "STOPPING"
	return s.start("delete", in, takes, func() *Failure {
		if fault.stays != "" {
			in.Status = fault.stays
		} else if !s.remove(in) {
			gone := notFound(in.SelfLink[len(linkPrefix):])
			gone.Code = "RESOURCE_NOT_FOUND"
			return gone
		}
		return fault.failure
	}), nil
}

var labelFilter = regexp.MustCompile(`^labels\.([-_a-z0-9]+) = ([-_a-z0-9]+)$`)

// list has an entry for each zone, with a warning if the page has no instance there.
func (s *Server) list(r *http.Request, _ []byte) (any, *Failure) {
	filter := labelFilter.FindStringSubmatch(r.FormValue("filter"))
	if filter == nil {
		return nil, badFilter(r)
	}
	page := &compute.InstanceAggregatedList{Kind: "compute#instanceAggregatedList", Items: make(map[string]compute.InstancesScopedList)}
	for _, zone := range zones {
		page.Items["zones/"+zone] = compute.InstancesScopedList{Warning: &compute.InstancesScopedListWarning{Code: "NO_RESULTS_ON_PAGE"}}
	}
	ids := slices.DeleteFunc(slices.Sorted(maps.Keys(s.instances)), func(id string) bool {
		return id <= r.FormValue("pageToken") || s.instances[id].Labels[filter[1]] != filter[2]
	})
	if len(ids) > s.PageSize {
		ids, page.NextPageToken = ids[:s.PageSize], ids[s.PageSize-1]
	}
	for _, id := range ids {
		scope := "zones/" + path.Dir(id)
		page.Items[scope] = compute.InstancesScopedList{Instances: append(page.Items[scope].Instances, s.instances[id])}
	}
	return page, nil
}

func (s *Server) listDisks(r *http.Request, _ []byte) (any, *Failure) {
	list := &compute.DiskList{Kind: "compute#diskList"}
	for _, id := range slices.Sorted(maps.Keys(s.disks)) {
		if path.Dir(id) == r.PathValue("zone") {
			list.Items = append(list.Items, s.disks[id])
		}
	}
	return list, nil
}

// Instances returns zone/name of all instances, in order.
func (s *Server) Instances() []string {
	defer s.enter()()
	return slices.Sorted(maps.Keys(s.instances))
}

// Disks returns the labels of each disk by its name.
func (s *Server) Disks() map[string]map[string]string {
	defer s.enter()()
	disks := make(map[string]map[string]string)
	for _, disk := range s.disks {
		disks[disk.Name] = maps.Clone(disk.Labels)
	}
	return disks
}

// Edit calls a function with the instance zone/name, which must exist.
func (s *Server) Edit(id string, edit func(*compute.Instance)) {
	defer s.enter()()
	edit(s.instances[id])
}

// Preempt takes the instance zone/name back, as Google does with a spot instance.
func (s *Server) Preempt(id string) {
	s.Edit(id, func(in *compute.Instance) {
		if in.Status = "TERMINATED"; in.Scheduling.InstanceTerminationAction == "DELETE" {
			s.remove(in)
		}
	})
}
