// This file has the only call to Systems Manager, which speaks JSON.

package ec2provisioning

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// noParameterCodes say that the name of a parameter is wrong.
var noParameterCodes = []string{"ParameterNotFound", "ParameterVersionNotFound", "ValidationException"}

func (p *Provider) imageInParameter(ctx context.Context, name string) (string, error) {
	body, err := json.Marshal(struct{ Name string }{name})
	if err != nil {
		return "", err
	}
	header := http.Header{"Content-Type": {"application/x-amz-json-1.1"}, "X-Amz-Target": {"AmazonSSM.GetParameter"}}
	resp, text, err := p.post(ctx, ssmService, p.ssmURL, header, string(body))
	if err != nil {
		return "", err
	}
	var got struct {
		Parameter *struct{ Value string }
		Type      string `json:"__type"` // the code of an error, which may follow a namespace and "#"
		Message   string
	}
	if err := json.Unmarshal(text, &got); err != nil {
		got.Message = err.Error() // it is not from Systems Manager
	}
	switch code := got.Type[strings.LastIndex(got.Type, "#")+1:]; {
	case slices.Contains(noParameterCodes, code):
		return "", noImage(fmt.Sprintf("%s has no parameter %q (%s)", p.config.Region, name, code))
	case resp.StatusCode != http.StatusOK || got.Parameter == nil:
		if slices.Contains(credentialCodes, code) {
			p.chain.invalidate()
		}
		return "", &refusal{resp.StatusCode, cmp.Or(code, resp.Status), "ssm:GetParameter: " + got.Message, resp.Header.Get("X-Amzn-Requestid")}
	}
	id := strings.TrimSpace(got.Parameter.Value)
	if !isImageID(id) { // the message leaves the value out, because it may be a secret
		return "", noImage(fmt.Sprintf("the value of the parameter %q is not the ID of an AMI", name))
	}
	return id, nil
}
