<!-- Names the version of Lettuce that App.java uses. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>onced</groupId>
  <artifactId>redis-app</artifactId>
  <version>0</version>
  <dependencies>
    <dependency>
      <groupId>io.lettuce</groupId>
      <artifactId>lettuce-core</artifactId>
      <version>7.9.0.RELEASE</version>
    </dependency>
  </dependencies>
</project>
