package ec2provisioning

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/swactor/provisioning/contrib/ec2/internal/ec2test"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

func TestAnswers(t *testing.T) {
	const later = 0 // the create succeeds, and the code is the reason for which EC2 ends the machine
	for _, c := range []struct {
		means         providertest.Meaning
		status        int
		code, message string
	}{
		{providertest.SoldOut, 500, "InsufficientInstanceCapacity", ""},
		{providertest.SoldOut, 400, "InsufficientFreeAddressesInSubnet", ""},
		{providertest.SoldOut, later, "Server.InsufficientInstanceCapacity", ""},
		{providertest.SoldOut, later, "Server.SpotInstanceTermination", ""},
		{providertest.OverQuota, 400, "VcpuLimitExceeded", ""},
		{providertest.OverQuota, later, "Client.VolumeLimitExceeded", ""},
		{providertest.InvalidSpec, 400, "InvalidAMIID.NotFound", ""},
		{providertest.InvalidSpec, 400, "InvalidParameterCombination", "The specified instance type is not eligible for Free Tier."},
		{providertest.InvalidSpec, 400, "AuthFailure", "Not authorized for images: [ami-1]"},
		{providertest.InvalidSpec, 401, "OptInRequired", "In order to use this AWS Marketplace product you need to accept terms and subscribe."},
		{providertest.InvalidSpec, later, "Client.InvalidSnapshot.NotFound", ""},
		{providertest.Throttled, 503, "RequestLimitExceeded", ""},
		{providertest.Refused, 401, "AuthFailure", "AWS was not able to validate the provided access credentials"},
		{providertest.Refused, 400, "PendingVerification", ""},
		{providertest.Unknown, 500, "InternalError", ""},
	} {
		virtual(t, string(c.means)+"/"+c.code, func(t *testing.T) {
			server := ec2test.New()
			server.Unlimited = true // the controller's time does not refill the limits
			providertest.CheckAnswer(t, c.means, wired(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if c.status != later && r.PostFormValue("Action") == "RunInstances" {
					w.WriteHeader(c.status)
					fmt.Fprintf(w, "<Response><Errors><Error><Code>%s</Code><Message>%s</Message></Error></Errors></Response>", c.code, c.message)
					return
				}
				server.ServeHTTP(w, r)
				for _, made := range server.Billed() {
					server.SetState(made.ID, "terminated", c.code)
				}
			}), Config{}), group)
		})
	}
}
