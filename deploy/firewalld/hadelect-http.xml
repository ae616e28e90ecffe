<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>hadelect status</short>
  <description>The status page and the metrics of a hadelect member, which need no password. This is the default port of HAD_HTTP_ADDRESS.</description>
  <port protocol="tcp" port="9460"/>
</service>
