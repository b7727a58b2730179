package adapter;

import static java.util.concurrent.CompletableFuture.completedFuture;

import java.util.List;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.server.authorizer.AclCreateResult;
import org.apache.kafka.server.authorizer.AclDeleteResult;

/** A fake of a broker's Authorizer, through which tests set up their ACLs. */
public record Acls(Node node) {
    private static final short VERSION = 3;

    static Acls of(Node node) {
        return node.settings.hasAuthorizer() ? new Acls(node) : null;
    }

    public Object acls(AclBindingFilter filter) {
        var request = new DescribeAclsRequest.Builder(filter).build(VERSION).data();
        DescribeAclsResponseData response = node.ask(request, VERSION);
        Errors.forCode(response.errorCode()).maybeThrow();
        return DescribeAclsResponse.aclBindings(response.resources());
    }

    public Object createAcls(Object context, List<AclBinding> acls) {
        var creations = acls.stream().map(CreateAclsRequest::aclCreation).toList();
        CreateAclsResponseData response = node.ask(new CreateAclsRequestData().setCreations(creations), VERSION);
        return response.results().stream()
            .map(result -> completedFuture(new AclCreateResult(Errors.forCode(result.errorCode()).exception())))
            .toList();
    }

    public Object deleteAcls(Object context, List<AclBindingFilter> acls) {
        var filters = acls.stream().map(DeleteAclsRequest::deleteAclsFilter).toList();
        DeleteAclsResponseData response = node.ask(new DeleteAclsRequestData().setFilters(filters), VERSION);
        return response.filterResults().stream().map(result -> {
            Errors.forCode(result.errorCode()).maybeThrow();
            var deleted = result.matchingAcls().stream().map(DeleteAclsResponse::aclBinding)
                .map(AclDeleteResult.AclBindingDeleteResult::new).toList();
            return completedFuture(new AclDeleteResult(deleted));
        }).toList();
    }
}
