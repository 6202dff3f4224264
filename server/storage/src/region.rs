//! The region of a bucket. A service refuses a request that is signed for another one, and names the right one in a
//! header (<https://docs.aws.amazon.com/AmazonS3/latest/API/API_HeadBucket.html>). All further requests use that
//! region.

use std::sync::{Mutex, PoisonError};

use hyper::{Response, Uri};

const REGION_HEADER: &str = "x-amz-bucket-region";

/// The region in the options, and the one that the service has named.
#[derive(Debug)]
pub struct BucketRegion {
    /// The region in the options. It stays in the host name of each request until `uri_in_region`
    /// replaces it.
    pub configured_region: String,
    /// The region for which requests are signed. Any request replaces it if the service names
    /// another one.
    current: Mutex<String>,
}

impl BucketRegion {
    pub fn new(configured: &str) -> BucketRegion {
        BucketRegion {
            configured_region: configured.to_owned(),
            current: Mutex::new(configured.to_owned()),
        }
    }

    /// The region of the next request.
    pub fn current(&self) -> String {
        self.current.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Adopts and returns the region that `response` names, if it refuses a request for the region `request_region`.
    pub fn follow_redirect<B>(
        &self,
        request_region: &str,
        response: &Response<B>,
    ) -> Option<String> {
        let response_region = response.headers().get(REGION_HEADER)?.to_str().ok()?;
        // It can become a part of a host name.
        let is_valid_name =
            response_region.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it));
        let is_refused = matches!(response.status().as_u16(), 301 | 307 | 400);
        if !is_refused
            || !is_valid_name
            || response_region.is_empty()
            || response_region == request_region
        {
            return None;
        }
        response_region
            .clone_into(&mut self.current.lock().unwrap_or_else(PoisonError::into_inner));
        Some(response_region.to_owned())
    }

    /// The address of a request in `region`. `None` if it stays the same, because only Amazon's hosts are known.
    pub fn uri_in_region(&self, region: &str, uri: &Uri) -> Option<Uri> {
        let host_of = |region: &str| format!("s3.{region}.amazonaws.com");
        let path = uri
            .path_and_query()
            .filter(|_| uri.host() == Some(&host_of(&self.configured_region)))?;
        format!("https://{}{path}", host_of(region)).parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_with_the_name_of_another_region_is_followed() {
        let region = BucketRegion::new("us-east-1");
        let follow = |status: u16, response_region: &str| {
            let response =
                Response::builder().status(status).header(REGION_HEADER, response_region);
            region.follow_redirect("us-east-1", &response.body(()).unwrap())
        };
        assert_eq!(follow(200, "eu-west-1"), None);
        assert_eq!(follow(400, "us-east-1"), None);
        assert_eq!(follow(301, "example.com/"), None);
        assert_eq!(follow(301, "eu-west-1"), Some(region.current()));
    }

    #[test]
    fn only_the_host_of_amazon_changes_with_the_region() {
        let address_in_new_region =
            |uri| BucketRegion::new("us-east-1").uri_in_region("eu-west-1", &Uri::from_static(uri));
        let expected = "https://s3.eu-west-1.amazonaws.com/b/k?versions=";
        assert_eq!(
            address_in_new_region("https://s3.us-east-1.amazonaws.com/b/k?versions=").unwrap(),
            expected
        );
        assert_eq!(address_in_new_region("https://s3.example.com/b/k"), None);
    }
}
