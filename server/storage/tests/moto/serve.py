"""Runs moto's S3 server on a free loopback port, with two buckets and a user whose signatures it checks.

Prints the URL, the access key and its secret. Each line of standard input has a question, a bucket
and a key. `retention` prints how the object is retained, and `versions` the key of each version that
begins with this one. `versioning` takes a status instead of a key, and sets it. Ends when
standard input is closed.
"""

import json
import sys

import boto3
from moto import settings
from moto.server import ThreadedMotoServer

ALLOWED = {
    "Version": "2012-10-17",
    "Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "*"},
}


def main() -> None:
    """Starts the server and waits."""
    server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
    server.start()
    url = f"http://127.0.0.1:{server.get_host_and_port()[1]}"
    session = boto3.Session("any", "any", region_name="us-east-1")
    iam = session.client("iam", endpoint_url=url)
    iam.create_user(UserName="writer")
    iam.put_user_policy(UserName="writer", PolicyName="s3", PolicyDocument=json.dumps(ALLOWED))
    key = iam.create_access_key(UserName="writer")["AccessKey"]
    s3 = session.client("s3", endpoint_url=url)
    s3.create_bucket(Bucket="plain")
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    # From now on the server checks signatures.
    settings.INITIAL_NO_AUTH_ACTION_COUNT = 0
    print(url, key["AccessKeyId"], key["SecretAccessKey"], flush=True)
    writer = boto3.Session(key["AccessKeyId"], key["SecretAccessKey"], region_name="us-east-1")
    s3 = writer.client("s3", endpoint_url=url)
    for line in sys.stdin:
        question, bucket, name = line.split()
        if question == "versions":
            listed = s3.list_object_versions(Bucket=bucket, Prefix=name).get("Versions", [])
            print(*(version["Key"] for version in listed), flush=True)
            continue
        if question == "versioning":
            s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": name})
            print(flush=True)
            continue
        head = s3.head_object(Bucket=bucket, Key=name)
        print(head.get("ObjectLockMode"), head.get("ObjectLockRetainUntilDate"), flush=True)
    server.stop()


main()
