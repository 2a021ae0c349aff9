# sops encrypts every value by default, so pawl cannot determine the API version or kind.
# exit: 3
# expect: 5 not read
# contains: is encrypted
apiVersion: ENC[AES256_GCM,data:JJk=,iv:rDM/Zb0=,tag:9Xg==,type:str]
kind: ENC[AES256_GCM,data:Pq1yTEw=,iv:mQ1+aZ4=,tag:kL0==,type:str]
data:
  a: ENC[AES256_GCM,data:aaaa,iv:bbbb,tag:cccc,type:str]
sops: {version: 3.9.0}
