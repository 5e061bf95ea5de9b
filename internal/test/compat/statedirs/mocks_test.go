//go:build linux

// This file plays EC2 and Gitea. Both keep their state in the directory of the lab, so a fixture has it.

package statedirs

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"net/mail"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
)

// The addresses of the mock's instances begin like this. Nothing connects to them.
const (
	publicNetwork  = "203.0.113."
	privateNetwork = "10.0.0."
)

// ec2 is a region whose instances are local machines. It is sold out while the lab has the file "sold-out". A search
// for an image finds the one in the file "newest-image", and "launched-image" has that of the last instance.
type ec2 struct{ *lab }

func (e ec2) instances() string { return e.state + "/machines/aws" }

func (e ec2) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	action := r.FormValue("Action")
	if action == "RunInstances" && e.has("sold-out") {
		http.Error(w, "<Response><Errors><Error><Code>InsufficientInstanceCapacity</Code></Error></Errors></Response>", http.StatusBadRequest)
		return
	}
	content, err := e.perform(action, r)
	if err != nil {
		if r.Context().Err() == nil { // otherwise the service was killed
			e.t.Errorf("%s: %v", action, err)
		}
		w.WriteHeader(http.StatusInternalServerError)
		return
	}
	fmt.Fprintf(w, "<%sResponse>%s</%[1]sResponse>", action, content)
}

func (e ec2) perform(action string, r *http.Request) (string, error) {
	switch action {
	case "DescribeImages":
		image := cmp.Or(r.FormValue("ImageId.1"), e.read("newest-image"))
		if image == "" {
			return "<imagesSet/>", nil
		}
		return "<imagesSet><item><imageId>" + image + "</imageId></item></imagesSet>", nil
	case "DescribeInstances":
		return "<reservationSet><item>" + describe(e.find(r)...) + "</item></reservationSet>", nil
	case "RunInstances":
		return e.launch(r)
	case "TerminateInstances":
		provider, err := e.provider(e.instances(), "")
		if err != nil {
			return "", err
		}
		for _, key := range e.find(r) {
			err = errors.Join(err, provider.DestroyLease(r.Context(), provisioning.DestroyLeaseRequest{Key: key}))
		}
		return "", err
	}
	return "", nil
}

// find returns the instances that a request names by their IDs or their client token, or else all.
func (e ec2) find(r *http.Request) (keys []provisioning.ExternalKey) {
	var named []string
	for name, values := range r.Form {
		if strings.HasPrefix(name, "InstanceId.") || name == "Filter.1.Value.1" && r.FormValue("Filter.1.Name") == "client-token" {
			named = append(named, strings.TrimPrefix(values[0], "i-"))
		}
	}
	for _, m := range e.machines() {
		if filepath.Dir(m.dir) == e.instances() && (named == nil || slices.Contains(named, m.key.Token())) {
			keys = append(keys, m.key)
		}
	}
	return keys
}

func describe(keys ...provisioning.ExternalKey) string {
	var items strings.Builder
	for _, key := range keys {
		fmt.Fprintf(&items, "<item><instanceId>i-%s</instanceId><instanceState><name>running</name></instanceState>"+
			"<ipAddress>%s%d</ipAddress><privateIpAddress>%s%[3]d</privateIpAddress>"+
			"<tagSet><item><key>swactor:key</key><value>%[5]s</value></item></tagSet></item>", key.Token(), publicNetwork, key.Attempt, privateNetwork, key.Label())
	}
	return "<instancesSet>" + items.String() + "</instancesSet>"
}

func (e ec2) launch(r *http.Request) (string, error) {
	if err := os.WriteFile(e.dir+"/launched-image", []byte(r.FormValue("ImageId")), 0o600); err != nil {
		return "", err
	}
	script, err := scriptIn(r.FormValue("UserData"))
	if err != nil {
		return "", err
	}
	provider, err := e.provider(e.instances(), script)
	if err != nil {
		return "", err
	}
	for _, values := range r.Form {
		if key, isLabel := run.ParseLabel(values[0]); isLabel {
			_, err := provider.CreateLease(r.Context(), provisioning.CreateLeaseRequest{Key: key})
			return describe(key), err
		}
	}
	return "", errors.New("no tag has the label of an attempt")
}

// scriptIn returns the part of some user data that phonehome has made. The other parts would change this computer.
func scriptIn(userData string) (string, error) {
	data, err := base64.StdEncoding.DecodeString(userData)
	if err != nil {
		return "", err
	}
	var text io.Reader = bytes.NewReader(data)
	if unpacked, err := gzip.NewReader(bytes.NewReader(data)); err == nil {
		text = unpacked
	}
	message, err := mail.ReadMessage(text)
	if err != nil {
		return "", err
	}
	_, parameters, err := mime.ParseMediaType(message.Header.Get("Content-Type"))
	if err != nil {
		return "", err
	}
	for parts := multipart.NewReader(message.Body, parameters["boundary"]); ; {
		part, err := parts.NextPart()
		if err != nil {
			return "", fmt.Errorf("the user data lacks the script: %w", err)
		}
		var body io.Reader = part
		if part.Header.Get("Content-Transfer-Encoding") == "base64" {
			body = base64.NewDecoder(base64.StdEncoding, part)
		}
		if script, err := io.ReadAll(body); err != nil || bytes.HasPrefix(script, []byte("#!/bin/sh\nPHONEHOME_URL=")) {
			return string(script), err
		}
	}
}

// gitea is a server with the organization acme, whose runners are the command "worker".
type gitea struct{ *lab }

type object = map[string]any

func (g gitea) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	answer, err := g.perform(r)
	if err != nil {
		if r.Context().Err() == nil { // otherwise the service was killed
			g.t.Errorf("%s %s: %v", r.Method, r.URL, err)
		}
		w.WriteHeader(http.StatusInternalServerError)
		return
	}
	_ = json.NewEncoder(w).Encode(answer) // the service asks again
}

func (g gitea) perform(r *http.Request) (object, error) {
	list := []object{}
	switch last := filepath.Base(r.URL.Path); last {
	case "registration-token":
		return object{"token": "shared"}, nil
	case "Register":
		var runner struct{ Name string }
		if err := json.NewDecoder(r.Body).Decode(&runner); err != nil {
			return nil, err
		}
		return object{"runner": object{"uuid": "id", "token": "own"}}, os.WriteFile(g.dir+"/registered/"+runner.Name, nil, 0o600)
	case "runners":
		for _, name := range g.names("registered") {
			status := "offline"
			if g.has("online/" + name) {
				status = "online"
			}
			list = append(list, object{"id": idOf(name), "name": name, "status": status, "labels": []object{{"name": "linux"}}})
		}
		return object{"total_count": len(list), "runners": list}, nil
	case "jobs":
		for _, status := range r.URL.Query()["status"] {
			for _, name := range g.names(map[string]string{"queued": "waiting", "in_progress": "running"}[status]) {
				job := object{"id": idOf(name), "status": status, "labels": []string{"linux"}}
				if status == "in_progress" {
					job["runner_name"] = name
				}
				list = append(list, job)
			}
		}
		return object{"total_count": len(list), "jobs": list}, nil
	default:
		for _, name := range g.names("registered") {
			if r.Method != http.MethodDelete || fmt.Sprint(idOf(name)) != last {
				continue
			}
			if g.has("running/" + name) {
				return nil, errors.New("the runner is deleted during its job")
			}
			return object{}, os.RemoveAll(g.dir + "/registered/" + name)
		}
		return object{}, nil
	}
}

func (g gitea) names(dir string) (names []string) {
	if dir == "" {
		return nil
	}
	paths, _ := filepath.Glob(filepath.Join(g.dir, dir, "*")) // the pattern is valid
	for _, path := range paths {
		names = append(names, filepath.Base(path))
	}
	return names
}

func idOf(name string) uint32 { return crc32.ChecksumIEEE([]byte(name)) }
